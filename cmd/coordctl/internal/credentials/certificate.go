package credentials

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/recipes/input"
)

// A folder has these files for programs that know no passwords. Our own clients ignore them.
const (
	certFile = "cert.pem"
	keyFile  = "key.pem"
)

// certifier adds a user certificate to a folder of credentials.
type certifier struct {
	wanted  bool            // by the flag, or because the folder has one
	keyring *secret.Keyring // nil before loadSecret
}

func (c *certifier) bind(f *pflag.FlagSet) {
	f.BoolVar(&c.wanted, "certificate", false, "also write cert.pem and key.pem, for programs that know no passwords; it needs the secret")
}

// prepare fails if the folder needs a certificate and cannot get one. It runs before a new password ends the old certificate.
func (c *certifier) prepare(r cli.Request, f *newFolder) error {
	if err := c.inspectFolder(r, f); err != nil || !c.wanted {
		return err
	}
	return c.loadSecret(r)
}

// inspectFolder sets wanted if the folder has a user certificate. It protects certificates and keys from elsewhere.
func (c *certifier) inspectFolder(r cli.Request, f *newFolder) error {
	var foreign error // why the file is not ours to replace
	file, inTheWay := filepath.Join(f.dir, certFile), "cert.pem and key.pem"
	switch content, err := input.ReadFile(file, input.MaxListBytes); {
	case errors.Is(err, fs.ErrNotExist):
		file, inTheWay = filepath.Join(f.dir, keyFile), keyFile
		if _, err := os.Lstat(file); err == nil {
			foreign = errors.New("without cert.pem, coordctl cannot tell whose key it is")
		}
	case err != nil:
		return err
	case len(content) == 0: // an interrupted command may leave it empty
		c.wanted = true
	default:
		_, foreign = credfile.CertifiedUser(content)
		c.wanted = c.wanted || foreign == nil
	}
	switch {
	case foreign != nil && c.wanted:
		return exit.WithAdvice(fmt.Errorf("cannot replace %s: %w", file, foreign), "move "+inTheWay+" away first")
	case foreign != nil:
		r.Notef("Warning: %s stays unchanged, because %v. For a new certificate, move %s away and run %s.", file, foreign, inTheWay, f.certifyLine())
	}
	if _, err := os.Stat(f.dir); !c.wanted || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return cmp.Or(f.checkWritable(certFile), f.checkWritable(keyFile))
}

// certifyLine returns the command that adds a certificate to the folder.
func (f *newFolder) certifyLine() string {
	return fmt.Sprintf("`coordctl credentials refresh %s --dir %s --certificate`", input.ShellWord(f.user), input.ShellWord(f.dir))
}

// loadSecret reads the secret, and checks that the machines will accept what it makes. A member that is down does not
// prevent that, or nobody could replace a stolen certificate meanwhile.
func (c *certifier) loadSecret(r cli.Request) (err error) {
	if r.SecretFile == "" {
		return needsSecret("signing a certificate")
	}
	if c.keyring, err = secret.Load(r.SecretFile); err != nil {
		return err
	}
	report, err := access.AwaitSecrets(r, access.SettleTime, nil, func(s *secrets.Report) bool { return c.checkMachines(s) == nil })
	if err != nil {
		return err
	}
	if silent := report.Names(func(m secrets.Machine) bool { return m.IsSilent }); silent != "" {
		r.Notef("Warning: no answer from %s. A member with another secret may refuse these credentials.", silent)
	}
	return c.checkMachines(report)
}

func needsSecret(what string) error {
	return exit.WithAdvice(exit.BadArguments("%s needs the cluster's secret", what), "run this as root on a member, or give --secret-file in place of --credentials")
}

// checkMachines does not compare the secrets of observers: a stolen one keeps the old secret during a change.
func (c *certifier) checkMachines(s *secrets.Report) error {
	without := s.Names(func(m secrets.Machine) bool { return m.Role == "member" && !m.IsSilent && len(m.Fingerprints) == 0 })
	if without != "" {
		return exit.WithAdvice(fmt.Errorf("nothing was changed: no secret is in use yet on %s", without),
			"restart coordd there with the secret; `coordctl secret status` shows the next step of the move")
	}
	ours := c.keyring.Fingerprints()
	differ := s.Names(func(m secrets.Machine) bool {
		return m.Role == "member" && !m.IsSilent && !slices.Equal(m.Fingerprints, ours)
	})
	if differ != "" {
		return exit.WithAdvice(fmt.Errorf("nothing was changed: this command's secret file differs from the one in use on %s", differ),
			"use the current file everywhere, and wait until `coordctl secret status` succeeds")
	}
	refuse := s.Names(func(m secrets.Machine) bool { return !m.IsSilent && !m.AcceptsUserCertificates })
	if c.wanted && refuse != "" {
		return exit.WithAdvice(fmt.Errorf("nothing was changed: %s would refuse the certificate", refuse),
			"run coordd there with --secret-file")
	}
	return nil
}

// issue writes a certificate for the user's current password, if one is wanted.
func (c *certifier) issue(r cli.Request, f *newFolder, password string) error {
	if !c.wanted {
		return nil
	}
	login, err := access.AskLogin(r, f.user, password)
	if err != nil {
		return err
	}
	return c.write(r, f, login)
}

// write always makes a new key: the one in the folder may be known to others.
func (c *certifier) write(r cli.Request, f *newFolder, login string) error {
	pair, err := c.keyring.UserCertificate(secret.User{Name: f.user, Login: login})
	if err != nil {
		return err
	}
	cert, key, err := certs.Encode(pair)
	if err != nil {
		return err
	}
	if err := f.write(certFile, string(cert)); err != nil { // first, because inspectFolder takes a lone key as foreign
		return err
	}
	if err := f.write(keyFile, string(key)); err != nil {
		return err
	}
	if all := c.keyring.Fingerprints(); len(all) > 1 {
		r.Notef("The secret %s has signed the certificate. If that is the old one, run `coordctl credentials refresh %s` when the new line is at the top.", all[0], input.ShellWord(f.user))
	}
	return nil
}
