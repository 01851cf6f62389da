package coordd

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/coordd/certs"
)

func TestPeersAcceptClients(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	root, err := certs.NewCA("CA", nil)
	must(err)
	namesake, err := certs.NewCA("CA", nil)
	must(err)
	renewed, err := certs.NewCA("CA", root.Pair.PrivateKey.(*ecdsa.PrivateKey))
	must(err)
	intermediate := func(name string) *x509.Certificate {
		pair, err := root.Issue(name, func(c *x509.Certificate) {
			c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign
		})
		must(err)
		return pair.Leaf
	}
	trust := func(cas ...*x509.Certificate) TLS {
		var text []byte
		for _, ca := range cas {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
		}
		file := filepath.Join(t.TempDir(), "ca.pem")
		must(os.WriteFile(file, text, 0o600))
		return TLS{TrustedCAFile: file}
	}
	forClients, forPeers, named := intermediate("clients"), intermediate("members"), trust(root.Cert)
	named.AllowedCN = []string{"member"}
	for name, c := range map[string]struct {
		clients, peers TLS
		want           bool
	}{
		"two CAs with one name":       {trust(root.Cert), trust(namesake.Cert), false},
		"two intermediate CAs":        {trust(forClients), trust(forPeers), false},
		"clients have no certificate": {TLS{}, trust(root.Cert), false},
		"members are listed by name":  {trust(root.Cert), named, false},
		"a copy of the file":          {trust(forClients), trust(forClients), true},
		"one of several CAs":          {trust(root.Cert), trust(namesake.Cert, root.Cert), true},
		"a renewed CA":                {trust(root.Cert), trust(renewed.Cert), true},
		"members trust the root":      {trust(forClients), trust(root.Cert), true},
	} {
		if got := (&Config{ClientTLS: c.clients, PeerTLS: c.peers}).peersAcceptClients(); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}
