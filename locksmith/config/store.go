package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/input"
)

// Store is the address of the store and the credentials for it.
type Store struct {
	// Endpoints lists the members of the store, as URLs with http or https, or as host:port. With `credentials`, the default
	// is the endpoints in that directory, and with `secret_file` it is https://127.0.0.1:2379.
	Endpoints []string `yaml:"endpoints"`
	// Credentials names a directory from 'coordctl credentials new'. Unless other settings describe another store, the agent uses
	// /etc/locksmith/credentials if that exists.
	Credentials string `yaml:"credentials"`
	// SecretFile names the cluster's secret, on a member. Without credentials, the agent uses /etc/coordd/secret if it can
	// read that file, unless other settings describe another store.
	SecretFile string `yaml:"secret_file"`
	// CAFile names a PEM file with the CAs that sign the store's certificates. Without it, the agent trusts the system's CAs.
	CAFile string `yaml:"ca_file"`
	// CertFile names a PEM file with this machine's certificate. It needs `key_file`.
	CertFile string `yaml:"cert_file"`
	// KeyFile names a PEM file with the key of `cert_file`.
	KeyFile string `yaml:"key_file"`
	// Username names the user of the store. The password comes from `password_file` or `password`.
	Username string `yaml:"username"`
	// Password gives the user's password. Prefer `password_file`.
	Password Secret `yaml:"password"`
	// PasswordFile names a file whose first line is the user's password.
	PasswordFile string `yaml:"password_file"`
	// Prefix begins all keys of locksmith. It must not begin or end with a slash.
	Prefix string `yaml:"prefix"`
	// Timeout limits each request to the store, from 100ms to 10m.
	Timeout time.Duration `yaml:"timeout"`
}

func (s *Store) validate(f *setting.Errors) {
	f.If(len(s.Endpoints) == 0, "store.endpoints", "it is empty")
	for i, e := range s.Endpoints {
		f.Add(fmt.Sprintf("store.endpoints[%d]", i), endpoint(e))
	}
	s.validateProtected(f)
	f.IfSet("store.ca_file", s.CAFile, setting.Absolute)
	f.IfSet("store.cert_file", s.CertFile, setting.Absolute)
	f.IfSet("store.key_file", s.KeyFile, setting.Absolute)
	f.IfSet("store.password_file", s.PasswordFile, setting.Absolute)
	f.If(s.CertFile != "" && s.KeyFile == "", "store.key_file", "required by store.cert_file")
	f.If(s.CertFile == "" && s.KeyFile != "", "store.cert_file", "required by store.key_file")
	f.If(s.Password != "" && s.PasswordFile != "", "store.password", "store.password_file is also set: remove one")
	f.If(s.Username == "" && s.Password != "", "store.password", "store.username is missing")
	f.If(s.Username == "" && s.PasswordFile != "", "store.password_file", "store.username is missing")
	f.If(strings.HasPrefix(s.Prefix, "/") || strings.HasSuffix(s.Prefix, "/"),
		"store.prefix", "%q must not begin or end with a slash", s.Prefix)
	f.Add("store.prefix", setting.Name(s.Prefix))
	f.Add("store.username", setting.Text(s.Username))
	f.Between("store.timeout", s.Timeout, 100*time.Millisecond, 10*time.Minute)
}

// validateProtected checks the settings for a cluster with a secret.
func (s *Store) validateProtected(f *setting.Errors) {
	f.IfSet("store.credentials", s.Credentials, setting.Absolute)
	f.IfSet("store.secret_file", s.SecretFile, setting.Absolute)
	f.If(s.Credentials != "" && s.SecretFile != "", "store.secret_file", "store.credentials is also set: remove one")
	name := "store.credentials"
	if s.Credentials == "" {
		name = "store.secret_file"
	}
	if s.IsProtected() {
		f.If(s.hasOwnAccess(), name, "it replaces store.ca_file, store.cert_file and store.username: remove those")
		f.If(setting.HasPlain(s.Endpoints), name, "it needs TLS: write https:// in store.endpoints")
	}
}

// IsProtected reports whether the store is a cluster with a secret. That serves no stranger, also while users are off.
func (s *Store) IsProtected() bool { return s.Credentials != "" || s.SecretFile != "" }

func (s *Store) hasOwnAccess() bool { return s.CAFile != "" || s.CertFile != "" || s.Username != "" }

const defaultCredentials = "/etc/locksmith/credentials"

// LocalMember is the default endpoint of a machine that has the secret.
const LocalMember = "https://127.0.0.1:2379"

// completeStore adds the defaults for a cluster with a secret, unless the settings describe another store.
func (d *decoder) completeStore(root string) {
	s := &d.Config.Store
	_, hasEndpoints := d.Origins["store.endpoints"]
	folder, secretFile := filepath.Join(root, defaultCredentials), filepath.Join(root, secret.DefaultFile)
	switch {
	case s.IsProtected(), s.hasOwnAccess(), hasEndpoints && setting.HasPlain(s.Endpoints):
	case !isMissing(folder):
		s.Credentials = folder
	case setting.IsReadable(secretFile):
		s.SecretFile = secretFile
	}
	if !s.IsProtected() && !isMissing(folder) {
		d.Warnings = append(d.Warnings, folder+" is not used: remove store.ca_file, store.cert_file, store.username and endpoints with http://")
	}
	if hasEndpoints || !s.IsProtected() {
		return
	}
	s.Endpoints = []string{LocalMember}
	if read, err := credentials.Read(s.Credentials); err == nil { // otherwise there are none, or ClientConfig reports the error
		s.Endpoints, d.Origins["store.endpoints"] = read.Endpoints, filepath.Join(s.Credentials, credentials.EndpointsFile)
	}
}

const maxPasswordFileBytes = 4 << 10

// ClientConfig returns s for [slots.NewClient]. It reads the password from
// PasswordFile or Credentials.
func (s *Store) ClientConfig() (slots.ClientConfig, error) {
	c := slots.ClientConfig{
		Endpoints: s.Endpoints, CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile,
		Username: s.Username, Password: string(s.Password), Timeout: s.Timeout,
		Credentials: s.Credentials, SecretFile: s.SecretFile,
	}
	if s.Credentials != "" {
		folder, err := credentials.Read(s.Credentials)
		if err != nil {
			return slots.ClientConfig{}, fmt.Errorf("store.%w", err) // it begins with "credentials"
		}
		c.Username, c.Password = folder.User, folder.Password
	}
	if s.PasswordFile == "" {
		return c, nil
	}
	b, err := input.ReadRegularFile(s.PasswordFile, maxPasswordFileBytes)
	if err != nil {
		return slots.ClientConfig{}, fmt.Errorf("store.password_file: %w", err)
	}
	line, _, _ := strings.Cut(string(b), "\n")
	if c.Password, err = input.Exact(line); err != nil {
		return slots.ClientConfig{}, fmt.Errorf("store.password_file: the first line of %s: %w", s.PasswordFile, err)
	}
	if c.Password == "" {
		return slots.ClientConfig{}, fmt.Errorf("store.password_file: the first line of %s is empty", s.PasswordFile)
	}
	return c, nil
}

// endpoint rejects values with which the client would fail later, and passwords, because
// URLs are logged.
func endpoint(value string) error {
	if strings.Contains(value, "@") {
		return errors.New("put the user into store.username")
	}
	if !strings.Contains(value, "://") {
		return setting.HostPort(value)
	}
	u, err := fetch.ParseURL(value)
	if err != nil {
		return err
	}
	if u.Path != "" && u.Path != "/" || u.RawQuery != "" || u.Fragment != "" {
		return fmt.Errorf("%q must end with a port", value)
	}
	return setting.HostPort(u.Host)
}

// Secret is a text that is never printed, logged or written out. Convert it to
// string to use it.
type Secret string

func (s Secret) shown() string {
	if s == "" {
		return ""
	}
	return "(hidden)"
}

// Format writes the same text for every verb.
func (s Secret) Format(f fmt.State, _ rune) { fmt.Fprint(f, s.shown()) }

// MarshalText returns the text for JSON, YAML and logs.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.shown()), nil }
