package connection

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/credentials"
)

// Errors for an [Identity] that contradicts itself or its endpoints.
var (
	ErrConflict     = errors.New("credentials, a secret and certificates exclude each other")
	ErrNeedsTLS     = errors.New("credentials and secrets need TLS: write https:// in the endpoints")
	ErrNeedsKeyPair = errors.New("a client certificate needs its key, and a key its certificate")
	ErrNeedsUser    = errors.New("a password needs a username")
)

// Identity says who a client is, and which servers it trusts. Set at most one of Folder, Secret and TLS. The zero value
// is for a store without users.
type Identity struct {
	// Folder is a directory that `coordctl credentials new` has made. The client follows a renewed password and CA.
	Folder string
	// Secret is for a holder of the cluster's secret, who is root. Get it from Access in package coordd/secret.
	Secret func(asRoot bool) (*tls.Config, error)
	// TLS is for a store with certificates of its own.
	TLS TLS

	// User and Password, or else Token, replace the user of Folder or Secret.
	User, Password string
	Token          string // a JSON Web Token
}

// TLS has the settings for a store with certificates of its own. If any is set, endpoints without a scheme use TLS.
type TLS struct {
	Enabled            bool   // use TLS although no other field is set
	CAFile             string // PEM; empty: the system's CAs
	CertFile, KeyFile  string // PEM; each new connection reads them again
	ServerName         string // empty: the host of the endpoint
	InsecureSkipVerify bool
}

func (id Identity) validate(endpoints []string) error {
	hasOwnTrust := id.TLS.CAFile != "" || id.TLS.CertFile != "" || id.TLS.InsecureSkipVerify
	switch {
	case (id.TLS.CertFile == "") != (id.TLS.KeyFile == ""):
		return ErrNeedsKeyPair
	case id.Folder != "" && id.Secret != nil, id.isProtected() && hasOwnTrust:
		return ErrConflict
	case id.isProtected() && HasPlain(endpoints):
		return ErrNeedsTLS
	case id.User == "" && id.Password != "":
		return ErrNeedsUser
	}
	return nil
}

// HasPlain reports whether an endpoint begins with http://, and so rules out TLS.
func HasPlain(endpoints []string) bool {
	return slices.ContainsFunc(endpoints, func(endpoint string) bool { return strings.HasPrefix(endpoint, "http://") })
}

func (id Identity) isProtected() bool { return id.Folder != "" || id.Secret != nil }

func (id Identity) namesUser() bool { return id.User != "" || id.Token != "" }

// readFiles returns the part of a configuration that comes from Folder, Secret or TLS.
func (id Identity) readFiles() (clientv3.Config, error) {
	switch {
	case id.Folder != "":
		folder, err := credentials.Read(id.Folder)
		if err != nil {
			return clientv3.Config{}, err
		}
		return folder.Config(), nil
	case id.Secret != nil:
		secure, err := id.Secret(!id.namesUser())
		if err != nil {
			return clientv3.Config{}, err
		}
		return clientv3.Config{TLS: secure, DialOptions: credentials.RequireTLS(secure)}, nil
	case id.TLS != TLS{}:
		secure, err := id.TLS.readFiles()
		return clientv3.Config{TLS: secure}, err
	}
	return clientv3.Config{}, nil
}

func (t TLS) readFiles() (_ *tls.Config, err error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName, InsecureSkipVerify: t.InsecureSkipVerify} //nolint:gosec // the caller asks for it
	if t.CertFile != "" {
		if config.GetClientCertificate, err = ClientCertificate(t.CertFile, t.KeyFile); err != nil {
			return nil, fmt.Errorf("load client certificate: %w", err)
		}
	}
	if config.RootCAs, err = ReadCAs(t.CAFile); err != nil {
		return nil, err
	}
	return config, nil
}
