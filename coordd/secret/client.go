package secret

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// MismatchError reports that the other end of a connection has a secret that this end lacks.
type MismatchError struct {
	Theirs string   // the fingerprint that it claims
	Ours   []string // the fingerprints that this end trusts
}

func (e *MismatchError) Error() string {
	return fmt.Sprintf("it has another secret (fingerprint %s) than this machine (%s); copy the cluster's secret file to the machine that lacks it",
		e.Theirs, strings.Join(e.Ours, ", "))
}

// VerifyMember checks the certificates of the other end of a connection between members. It may fail with a [MismatchError].
func (k *Keyring) VerifyMember(chain []*x509.Certificate) error {
	return k.verify(chain, x509.VerifyOptions{Roots: k.MemberCAs(), DNSName: ServerName}, "a member's peer port")
}

// VerifyServer checks the certificates of a client port, like VerifyMember.
func (k *Keyring) VerifyServer(chain []*x509.Certificate) error {
	return k.verify(chain, x509.VerifyOptions{Roots: k.ClientCAs(), DNSName: ServerName}, "a member's client port")
}

// VerifyRoot checks the certificates of a client, like VerifyMember.
func (k *Keyring) VerifyRoot(chain []*x509.Certificate) error {
	options := x509.VerifyOptions{Roots: k.ClientCAs(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	return k.verify(chain, options, "root")
}

func (k *Keyring) verify(chain []*x509.Certificate, options x509.VerifyOptions, whose string) error {
	if len(chain) == 0 {
		return fmt.Errorf("it has shown no certificate, and needs that of %s", whose)
	}
	options.CurrentTime = newTemplate("").NotBefore // no clock matters
	_, err := chain[0].Verify(options)
	if err == nil {
		return nil
	}
	switch theirs := FingerprintOf(chain[0]); {
	case theirs == "":
		return fmt.Errorf("its certificate does not come from a cluster's secret: %w", err)
	case !slices.Contains(k.Fingerprints(), theirs):
		return &MismatchError{Theirs: theirs, Ours: k.Fingerprints()}
	}
	return fmt.Errorf("its certificate is not that of %s: %w", whose, err)
}

// ClientConfig returns the TLS configuration of a client that accepts only members with a secret of the file. It presents
// no certificate, and so grants no rights.
//
// Each connection reads the file again, and uses the last usable content.
func ClientConfig(file string) (*tls.Config, error) {
	f, err := follow(file)
	if err != nil {
		return nil, err
	}
	return f.config(), nil
}

// RootConfig is like ClientConfig, and also presents a certificate for the user root, who may do everything.
func RootConfig(file string) (*tls.Config, error) {
	f, err := follow(file)
	if err != nil {
		return nil, err
	}
	config := f.config()
	config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return f.last.Load().rootCertificate(request) // VerifyConnection has just read the file
	}
	return config, nil
}

// Access returns the field Secret of an Identity in package recipes/connection. It is nil if file is "".
func Access(file string) func(asRoot bool) (*tls.Config, error) {
	if file == "" {
		return nil
	}
	return func(asRoot bool) (*tls.Config, error) {
		if asRoot {
			return RootConfig(file)
		}
		return ClientConfig(file)
	}
}

// rootCertificate signs with the first secret that the server trusts.
func (k *Keyring) rootCertificate(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	trusted := slices.IndexFunc(k.secrets, func(a *authorities) bool {
		return slices.ContainsFunc(request.AcceptableCAs, func(name []byte) bool { return slices.Equal(name, a.clients.Leaf.RawSubject) })
	})
	cert, err := issue(&k.secrets[max(trusted, 0)].clients, rootUser, nil, x509.ExtKeyUsageClientAuth)
	return &cert, err
}

// followedFile is a file of secrets with its last usable content.
type followedFile struct {
	name string
	last atomic.Pointer[Keyring]
}

func follow(file string) (*followedFile, error) {
	k, err := Load(file)
	if err != nil {
		return nil, err
	}
	f := &followedFile{name: file}
	f.last.Store(k)
	return f, nil
}

func (f *followedFile) config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, ServerName: ServerName,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it, with the CAs of that moment
		VerifyConnection: func(state tls.ConnectionState) error {
			if k, err := Load(f.name); err == nil {
				f.last.Store(k)
			}
			if err := f.last.Load().VerifyServer(state.PeerCertificates); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
			}
			return nil
		},
	}
}
