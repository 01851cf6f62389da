package credentials

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/certs"
)

// writePair gives a folder a certificate with a common name.
func writePair(t *testing.T, dir, certFile, keyFile, name string) {
	t.Helper()
	ca, err := certs.NewCA("clients", nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := ca.Issue(name, func(*x509.Certificate) {})
	if err != nil {
		t.Fatal(err)
	}
	if err := certs.WritePair(filepath.Join(dir, certFile), filepath.Join(dir, keyFile), pair); err != nil {
		t.Fatal(err)
	}
}

func TestCertificateNeedsBothFilesOfKubernetes(t *testing.T) {
	for _, files := range [][2]string{{"cert.pem", "key.pem"}, {"tls.crt", "key.pem"}, {"cert.pem", "tls.key"}} {
		dir := newFolder(t, newKeyring(t))
		writePair(t, dir, files[0], files[1], "shop")
		if f, err := Read(dir); err != nil || f.Config().TLS.GetClientCertificate != nil {
			t.Errorf("with %s, the client has a certificate, or the error %v", files, err)
		}
	}
}

func TestCertificateFollowsItsFiles(t *testing.T) {
	dir := newFolder(t, newKeyring(t))
	writePair(t, dir, "tls.crt", "tls.key", "first")
	f, err := Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	present := f.Config().TLS.GetClientCertificate
	want := func(name string) {
		t.Helper()
		if pair, err := present(nil); err != nil || pair.Leaf.Subject.CommonName != name {
			t.Errorf("the client does not present the certificate %q: %v", name, err)
		}
	}
	want("first")

	writePair(t, dir, "tls.crt", "next.key", "second")
	want("first")
	if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), "tls.crt: it must have a certificate for the key") {
		t.Errorf("a new client with the wrong key gets the error %v", err)
	}

	if err := os.Rename(filepath.Join(dir, "next.key"), filepath.Join(dir, "tls.key")); err != nil {
		t.Fatal(err)
	}
	want("second")
}
