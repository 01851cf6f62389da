package cli

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/certs/certtest"
)

// piped returns a pipe that has the content of a file once, like <(cat file) in a shell.
func piped(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() {
		if err := os.WriteFile(pipe, content, 0); err != nil { // waits for the reader
			t.Error(err)
		}
	}()
	return pipe
}

// TestPipesAreReadOnce opens two connections with a certificate, key and CAs from pipes.
func TestPipesAreReadOnce(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	pair := ca.Issue(t, dir, "client", "alice", nil)
	s := &Session{secure: clientv3.SecureConfig{
		Cert: piped(t, pair.CertFile), Key: piped(t, pair.KeyFile), Cacert: piped(t, ca.File), InsecureTransport: true,
	}}
	s.readOnce(nil, "")
	for range 2 {
		cfg, err := s.Config()
		if err != nil {
			t.Fatal(err)
		}
		shown, err := cfg.TLS.GetClientCertificate(nil)
		if err != nil || shown.Leaf.Subject.CommonName != "alice" || cfg.TLS.RootCAs == nil {
			t.Errorf("the client shows %v, %v; want the certificate of alice, and CAs", shown, err)
		}
	}
}
