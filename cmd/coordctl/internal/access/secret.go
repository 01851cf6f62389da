package access

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/coordd/secret"
)

var secretCommand = cli.Command{
	Use:   "secret",
	Short: "Protect a cluster with one secret, and change it",
	Example: `  coordctl secret new /etc/coordd/secret
  coordctl secret status`,
	Sub: []cli.Command{{
		Use:   "new <file>",
		Short: "Create a file with a new secret",
		Long: `Create a file with a new secret, for 'coordd --secret-file'. It never overwrites a file. With -, it prints the secret.

Only you can read the file, and if root creates it, also the group of the user coordd. Copy it to the machines of the store, and
to no others: whoever has it may do everything.`,
		Example: `  coordctl secret new /etc/coordd/secret

  # the first step of a change; then copy the file to the other machines
  (echo; coordctl secret new -) >> /etc/coordd/secret`,
		Offline: true,
		Formats: output.SimpleFormat,
		Args:    cli.OneNonEmpty("a file"),
		Run:     newSecret,
	}, {
		Use:   "ca <file>",
		Short: "Print the CAs with which clients verify the members",
		Long: `Print the CAs with which clients verify the members: one for each secret in the file. The output is public.
It is the ca.pem of credentials.`,
		Example: `  coordctl secret ca /etc/coordd/secret > ca.pem`,
		Offline: true,
		Formats: output.SimpleFormat,
		Args:    cli.OneNonEmpty("the file of the secret"),
		Run: func(r cli.Request) error {
			keyring, err := secret.Load(r.Args[0])
			if err != nil {
				return err
			}
			_, err = r.Stdout.Write(keyring.ClientCAsPEM())
			return err
		},
	}, cli.WithFlags(secretStatusCommand), secretSwitchCommand},
}

func newSecret(r cli.Request) error {
	file, line := r.Args[0], secret.New()+"\n"
	keyring, err := secret.Parse([]byte(line))
	if err != nil {
		return err
	}
	fingerprint := keyring.Fingerprints()[0]
	if file == "-" {
		r.Notef("The new secret has the fingerprint %s.", fingerprint)
		_, err := fmt.Fprint(r.Stdout, line)
		return err
	}
	if err := createSecretFile(file, line); err != nil {
		return err
	}
	_, err = fmt.Fprintf(r.Stdout, "Created %s with the fingerprint %s. Copy it to the other machines of the store, with its owner and mode.\n", file, fingerprint)
	return err
}

// createSecretFile leaves no file after a failure.
func createSecretFile(file, content string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return exit.WithAdvice(fmt.Errorf("%s exists, and stays as it is", file), "a cluster has one secret: copy its file to the other machines. docs/guides/change-secret.md says how to change it")
	}
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err := errors.Join(err, shareWithService(f), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	return nil
}

// shareWithService lets coordd read a file of root, but not change it. It does nothing on a machine without that user.
func shareWithService(f *os.File) error {
	service := fileowner.Service()
	if service.IsRoot() || os.Geteuid() != 0 {
		return nil
	}
	if err := f.Chown(0, service.GID); err != nil {
		return err
	}
	return f.Chmod(0o640)
}
