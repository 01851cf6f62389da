// Package credentials reads the directories that `coordctl credentials new` makes for clients of a cluster with a secret.
//
//	user        the name of a user of the store
//	password    its password
//	endpoints   the https URLs of the members, separated by commas
//	ca.pem      the CAs of the members' certificates
//	tls.crt     optional, for members that require one: the client's certificate
//	tls.key     its key
//
// Other files are ignored. Any etcd library can use these files. Most Go programs need only recipes.Connect.
package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	grpccredentials "google.golang.org/grpc/credentials"

	"github.com/coordd/coordd/recipes/input"
)

// Variable is the environment variable that names the directory of a program which is given none.
const Variable = "COORDD_CREDENTIALS"

// The files of a credentials directory.
const (
	UserFile      = "user"
	PasswordFile  = "password"
	EndpointsFile = "endpoints"
	CAFile        = "ca.pem"
)

const (
	serverName   = "coordd" // is in the certificate of every member
	maxFileBytes = 1 << 20
)

// Folder is the content of a credentials directory at one moment.
type Folder struct {
	Dir       string
	User      string
	Password  string
	Endpoints []string

	roots       *x509.CertPool
	certificate *tls.Certificate // nil if the folder has none
}

// Read reads a credentials directory. Its errors wrap an [fs.PathError], and never quote the password.
func Read(dir string) (*Folder, error) {
	f, err := read(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("credentials: %w; give a directory that 'coordctl credentials new' has made", err)
	} else if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	return f, nil
}

func read(dir string) (f *Folder, err error) {
	if _, err := os.Stat(dir); err != nil { // also of "", which Join would take for the working directory
		return nil, err
	}
	current, err := readLogin(dir)
	if err != nil {
		return nil, err
	}
	f = &Folder{Dir: dir, User: current.user, Password: current.passwords[0]}
	if f.Endpoints, err = readFile(dir, EndpointsFile, parseEndpoints); err != nil {
		return nil, err
	}
	if f.roots, err = readFile(dir, CAFile, parseCAs); err != nil {
		return nil, err
	}
	if f.certificate, err = readCertificate(dir); err != nil {
		return nil, err
	}
	return f, nil
}

func readFile[T any](dir, name string, parse func(string) (T, error)) (value T, err error) {
	path := filepath.Join(dir, name)
	info, err := os.Stat(path) // opening a pipe would block
	if err != nil {
		return value, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxFileBytes {
		return value, &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("it must be a regular file of at most %d bytes", maxFileBytes)}
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return value, err
	}

	text, err := input.Text(content)
	if err != nil {
		return value, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	if value, err = parse(text); err != nil {
		return value, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return value, nil
}

// String names the directory and its user, so that printing a Folder shows no password.
func (f *Folder) String() string { return fmt.Sprintf("credentials of %s in %s", f.User, f.Dir) }

// Config returns the configuration of a client. Each connection reads the CAs again, and each login the user and the
// password, so a running program follows their renewal. Append to its DialOptions; do not replace them.
//
// If the store refuses the password after an earlier login has succeeded, calls wait for a new one in the directory. They
// wait until their context ends, or until 30 s after the first refusal. Clients that share a configuration share that time.
func (f *Folder) Config() clientv3.Config {
	secure := f.tls()
	return clientv3.Config{
		Endpoints: f.Endpoints, Username: f.User, Password: f.Password, TLS: secure,
		DialOptions: append(RequireTLS(secure), grpc.WithChainUnaryInterceptor(f.renewLogins())),
	}
}

// tls checks a name that all members have, and no address. So it also works through tunnels.
func (f *Folder) tls() *tls.Config {
	var last atomic.Pointer[x509.CertPool]
	last.Store(f.roots)
	return &tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: serverName, GetClientCertificate: f.presentCertificate(),
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it, with the CAs of that moment
		VerifyConnection: func(state tls.ConnectionState) error {
			if roots, err := readFile(f.Dir, CAFile, parseCAs); err == nil { // otherwise somebody is replacing the file
				last.Store(roots)
			}
			cert := state.PeerCertificates[0] // a server always has one
			if _, err := cert.Verify(x509.VerifyOptions{Roots: last.Load(), DNSName: serverName}); err != nil {
				why := fmt.Errorf("%s does not accept its certificate, which is from %q: it belongs to another cluster, or the secret has changed and the directory needs the new %s",
					filepath.Join(f.Dir, CAFile), cert.Issuer.CommonName, CAFile)
				if errors.As(err, new(x509.HostnameError)) {
					why = fmt.Errorf("a credentials directory needs the name %s in the server's certificate: %v", serverName, err)
				}
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: why}
			}
			return nil
		},
	}
}

// RequireTLS returns dial options with which etcd's client asks every endpoint for secure.ServerName, over TLS. Without
// them it asks for the endpoint's host, and sends passwords in the clear to an endpoint that begins with http://.
func RequireTLS(secure *tls.Config) []grpc.DialOption {
	return []grpc.DialOption{grpc.WithTransportCredentials(grpccredentials.NewTLS(secure)), grpc.WithAuthority(secure.ServerName)}
}
