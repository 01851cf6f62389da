package coordd

import (
	"strings"
	"testing"
)

// TestUnprotected checks that a member names each port that others than its users can use, and no other one.
func TestUnprotected(t *testing.T) {
	certified := TLS{CertFile: "c.pem", KeyFile: "k.pem", TrustedCAFile: "ca.pem"}
	members := TLS{CertFile: "c.pem", KeyFile: "k.pem", TrustedCAFile: "peer-ca.pem"}
	encrypted := TLS{CertFile: "c.pem", KeyFile: "k.pem"}
	for name, c := range map[string]struct {
		client, peer       string
		clientTLS, peerTLS TLS
		users              bool
		want               []string
	}{
		"defaults":                       {client: "http://127.0.0.1:2379", peer: "http://127.0.0.1:2380"},
		"local names and sockets":        {client: "http://localhost:2379", peer: "unix:///run/coordd/peer"},
		"every address":                  {client: "http://0.0.0.0:2379", peer: "http://127.0.0.1:2380", want: []string{"change all keys"}},
		"TLS without certificates":       {client: "https://10.0.0.1:2379", peer: "https://[::]:2380", clientTLS: encrypted, peerTLS: encrypted, want: []string{"change all keys", "replace the whole store"}},
		"users without TLS":              {client: "http://10.0.0.1:2379", peer: "http://127.0.0.1:2380", users: true, want: []string{"without TLS"}},
		"users with TLS":                 {client: "https://10.0.0.1:2379", peer: "http://127.0.0.1:2380", clientTLS: encrypted, users: true},
		"certificates":                   {client: "https://10.0.0.1:2379", peer: "https://10.0.0.1:2380", clientTLS: certified, peerTLS: members},
		"one CA for both ports":          {client: "https://10.0.0.1:2379", peer: "https://127.0.0.1:2380", clientTLS: certified, peerTLS: certified, want: []string{"CA of the clients"}},
		"certificates on one of two":     {client: "https://10.0.0.1:2379", peer: "http://10.0.0.1:2380", clientTLS: certified, want: []string{"replace the whole store"}},
		"certificates only from clients": {client: "https://10.0.0.1:2379", peer: "http://127.0.0.1:2380", clientTLS: certified, want: []string{"copy the whole store"}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Defaults()
			cfg.ListenClientURLs, cfg.ListenPeerURLs, cfg.ClientTLS, cfg.PeerTLS = []string{c.client}, []string{c.peer}, c.clientTLS, c.peerTLS
			got := cfg.unprotected(c.users)
			if len(got) != len(c.want) {
				t.Fatalf("%q, want %d sentences", got, len(c.want))
			}
			page := "docs/guides/cluster.md"
			if c.clientTLS.Enabled() {
				page = "docs/guides/tls.md"
			}
			for i, want := range c.want {
				if !strings.Contains(got[i], want) || !strings.Contains(got[i], page) {
					t.Errorf("%q does not say %q and which page helps", got[i], want)
				}
			}
		})
	}
}

func TestWarningOfAllowPlainNamesBothPorts(t *testing.T) {
	cfg := Defaults()
	cfg.SecretFile, cfg.AllowPlain = "secret", true
	for hasUsers, want := range map[bool]string{
		false: "the client port or the peer port can read and change all keys",
		true:  "the peer port can replace the whole store",
	} {
		if got := cfg.unprotected(hasUsers); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("with users %t: %q, want %q", hasUsers, got, want)
		}
	}
}
