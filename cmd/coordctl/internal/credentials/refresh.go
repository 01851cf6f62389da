package credentials

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

func refreshCredentialsCommand(f *pflag.FlagSet) cli.Command {
	i := issuer{updates: true}
	f.StringVar(&i.folder.dir, "dir", "", "`directory` to update (default ./NAME)")
	i.certifier.bind(f)
	return cli.Command{
		Use:   "refresh NAME",
		Short: "Update the CA and the certificate in a directory when the secret changes",
		Long: `Write ca.pem again in the directory of the user NAME, and also cert.pem and key.pem if the directory has them. Run it after each
step of a change of the secret, on a member or with --secret-file. Then copy the directory to the client.

The password and the endpoints stay, and running clients keep their access. The directory must have the user's current password.
An earlier certificate stays valid until its secret is deleted. To revoke it immediately, use 'credentials renew'.`,
		Example: `  coordctl credentials refresh web-7`,
		Formats: output.PlainFormats,
		Args:    cli.OneNonEmpty("the name of a user"),
		Run: func(r cli.Request) error {
			i.setUser(r.Args[0])
			if err := i.checkRefresh(r); err != nil {
				return err
			}
			return r.Connect(i.refresh)
		},
	}
}

func (i *issuer) checkRefresh(r cli.Request) error {
	if err := i.check(r); err != nil {
		return err
	}
	if r.SecretFile == "" {
		return needsSecret("credentials refresh")
	}
	if _, err := os.Stat(filepath.Join(i.folder.dir, credentials.PasswordFile)); err != nil {
		return exit.WithAdvice(fmt.Errorf("%s is not a complete credentials directory: %w", i.folder.dir, err),
			fmt.Sprintf("name the directory with --dir; if it is lost, `coordctl credentials renew %s` writes one with a new password", input.ShellWord(i.folder.user)))
	}
	if err := i.folder.checkOwner(); err != nil {
		return err
	}
	return i.certifier.inspectFolder(r, &i.folder)
}

// refresh writes nothing before the password has shown that the folder belongs to this cluster.
func (i *issuer) refresh(r cli.Request) error {
	if err := i.certifier.loadSecret(r); err != nil {
		return err
	}
	login, err := i.provePassword(r)
	if err != nil {
		return err
	}
	if err := i.folder.write(credentials.CAFile, string(i.certifier.keyring.ClientCAsPEM())); err != nil {
		return err
	}
	if len(i.certifier.keyring.Fingerprints()) > 1 {
		r.Notef("Before the new secret moves to the top, copy the directory to its clients, and %s.", secrets.RestartClients)
	}
	if !i.certifier.wanted {
		return r.Print(i.refreshed(credentials.CAFile))
	}
	if err := i.certifier.write(r, &i.folder, login); err != nil {
		return err
	}
	return r.Print(i.refreshed(credentials.CAFile, certFile, keyFile))
}

// provePassword returns the user's login if the folder has its current password. The folder's certificate proves nothing:
// an attacker with the old secret can forge one.
func (i *issuer) provePassword(r cli.Request) (string, error) {
	name, dir := i.folder.user, i.folder.dir
	password, err := i.folder.readPassword()
	if err != nil {
		return "", err
	}
	login, err := access.AskLogin(r, name, password)
	if errors.Is(err, access.ErrNoLogins) && !i.certifier.wanted {
		err = r.Timed(func(r cli.Request) error { return cli.ErrorOf(access.TryPassword(r, name, password)) })
	}
	var doubt string
	if i.folder.hasOnlyOtherCAs(i.certifier.keyring.Fingerprints()) {
		doubt = "the directory has no CA of this cluster, so check whether it belongs to another; if not, "
	}
	switch {
	case storeerr.Is(err, rpctypes.ErrUserNotFound):
		return "", exit.WithAdvice(fmt.Errorf("the user %s does not exist", name), doubt+i.folder.createAdvice())
	case storeerr.Is(err, rpctypes.ErrAuthFailed):
		advice := fmt.Sprintf("name the current directory with --dir, or replace the password with `coordctl credentials renew %s`", input.ShellWord(name))
		return "", exit.WithAdvice(fmt.Errorf("the directory %s does not have the current password of %s", dir, name),
			doubt+cmp.Or(credfile.PendingAdvice(dir), advice))
	}
	return login, err
}

func (i *issuer) refreshed(files ...string) output.Result {
	shown := struct {
		User  string   `json:"user"`
		Dir   string   `json:"dir"`
		Files []string `json:"files"`
	}{i.folder.user, i.folder.dir, files}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		t.Linef("Refreshed %s in the directory %s", strings.Join(files, ", "), shown.Dir)
		t.Quoted("User", shown.User)
		t.Quoted("Dir", shown.Dir)
		t.Names("Files", files)
	}}
}
