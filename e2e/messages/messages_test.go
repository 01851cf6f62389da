//go:build long

// Package messages makes the mistakes that people make with the four programs. Each step of the scripts in testdata
// checks that the message names what is wrong, and then does what the message advises: that must work.
package messages

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// helpers are programs for the scripts.
var helpers = map[string]string{
	// nobody PROGRAM … runs it without any permission.
	"nobody": `exec setpriv --reuid=65534 --regid=65534 --clear-groups "$@"`,
	// works PROGRAM … fails unless a client can write to the member that it starts. The read waits until the member
	// is ready. It ends by TERM, because a program in the background of a shell ignores INT until it has its own handler.
	"works": `"$@" & coordctl --command-timeout 1m get key && coordctl --command-timeout 1m put key value; code=$?; kill $!; wait $! && exit $code`,
}

func TestMessages(t *testing.T) {
	root, err := os.MkdirTemp("", "messages-") // nobody could not enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(root) })
	bin := filepath.Join(root, "bin")
	if err := install(testenv.Bin(t), bin); err != nil {
		t.Fatal(err)
	}
	t.Run("the steps marked root", func(t *testing.T) { testenv.NeedRoot(t) }) // testscript omits them silently
	testscript.Run(t, testscript.Params{
		Dir: "testdata", WorkdirRoot: root,
		Setup: func(env *testscript.Env) error { return prepare(env, bin) },
		Condition: func(name string) (bool, error) {
			if name != "root" {
				return false, fmt.Errorf("unknown condition %q", name)
			}
			return os.Geteuid() == 0, nil
		},
	})
}

// install copies the programs to where everybody can run them.
func install(from, bin string) error {
	if err := os.Mkdir(bin, 0o755); err != nil {
		return err
	}
	for _, name := range []string{"coordd", "coordctl", "locksmithd", "locksmithctl"} {
		program, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(bin, name), program, 0o755); err != nil {
			return err
		}
	}
	for name, script := range helpers {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			return err
		}
	}
	return os.Chmod(filepath.Dir(bin), 0o755)
}

// prepare gives a script certificates, free ports, and settings for a member and its clients in the environment.
func prepare(env *testscript.Env, bin string) error {
	if err := os.Chmod(env.WorkDir, 0o755); err != nil {
		return err
	}
	free, err := local.TakePorts(4)
	if err != nil {
		return err
	}
	client, peer := fmt.Sprintf("127.0.0.1:%d", free[0]), fmt.Sprintf("127.0.0.1:%d", free[1])
	env.Setenv("PATH", bin+":"+env.Getenv("PATH"))
	env.Setenv("CLIENT", client)
	env.Setenv("PEER", peer)
	env.Setenv("CLIENT2", fmt.Sprintf("127.0.0.1:%d", free[2]))
	env.Setenv("PEER2", fmt.Sprintf("127.0.0.1:%d", free[3]))
	env.Setenv("COORDD_LISTEN_CLIENT_URLS", "http://"+client)
	env.Setenv("COORDD_ADVERTISE_CLIENT_URLS", "http://"+client)
	env.Setenv("COORDD_LISTEN_PEER_URLS", "http://"+peer)
	env.Setenv("COORDD_INITIAL_ADVERTISE_PEER_URLS", "http://"+peer)
	env.Setenv("COORDCTL_ENDPOINTS", client)
	env.Setenv("LOCKSMITHCTL_ENDPOINT", client)
	return certify(env.WorkDir)
}

// certify writes NAME.pem and NAME-key.pem: a good certificate, and others that are wrong as their name says.
func certify(dir string) error {
	ca, err := certs.NewCA("ca", nil)
	if err != nil {
		return err
	}
	other, err := certs.NewCA("other", nil)
	if err != nil {
		return err
	}
	now := time.Now()
	for _, c := range []struct {
		name string
		of   *certs.CA
		edit func(*x509.Certificate)
	}{
		{"good", ca, nil},
		{"stranger", other, nil},
		{"expired", ca, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(-2*time.Hour), now.Add(-time.Hour) }},
		{"future", ca, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.Add(time.Hour), now.Add(2*time.Hour) }},
		{"elsewhere", ca, func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, []string{"web.example"} }},
	} {
		pair, err := c.of.Issue(c.name, c.edit)
		if err != nil {
			return err
		}
		if err := certs.WritePair(filepath.Join(dir, c.name+".pem"), filepath.Join(dir, c.name+"-key.pem"), pair); err != nil {
			return err
		}
	}
	if err := certs.WriteCert(filepath.Join(dir, "other.pem"), other.Cert); err != nil {
		return err
	}
	return certs.WriteCert(filepath.Join(dir, "ca.pem"), ca.Cert)
}
