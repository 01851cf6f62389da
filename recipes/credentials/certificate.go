package credentials

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync/atomic"
)

// The optional certificate of the client has the names that Kubernetes gives it in a Secret.
const (
	certificateFile = "tls.crt"
	keyFile         = "tls.key"
)

// readCertificate returns nil unless the folder has both files.
func readCertificate(dir string) (*tls.Certificate, error) {
	asBytes := func(text string) ([]byte, error) { return []byte(text), nil }
	cert, certErr := readFile(dir, certificateFile, asBytes)
	key, keyErr := readFile(dir, keyFile, asBytes)
	if errors.Is(certErr, fs.ErrNotExist) || errors.Is(keyErr, fs.ErrNotExist) {
		return nil, nil
	}
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, err
	}

	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		why := fmt.Errorf("it must have a certificate for the key in %s: %w", keyFile, err)
		return nil, &fs.PathError{Op: "read", Path: filepath.Join(dir, certificateFile), Err: why}
	}
	return &pair, nil
}

// presentCertificate returns tls.Config.GetClientCertificate, or nil for a folder without a certificate.
func (f *Folder) presentCertificate() func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if f.certificate == nil {
		return nil
	}

	var last atomic.Pointer[tls.Certificate]
	last.Store(f.certificate)
	return func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if pair, _ := readCertificate(f.Dir); pair != nil { // otherwise somebody is replacing the files
			last.Store(pair)
		}
		return last.Load(), nil
	}
}
