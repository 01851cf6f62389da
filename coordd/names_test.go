package coordd

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
)

func TestClientNamesAreCertifiedButNotAdvertised(t *testing.T) {
	t.Parallel()
	cfg := withSecret(t, machine(t, "a"), secret.New())
	cfg.ClientNames = []string{"Store.Example.com.", "192.0.2.9", "[2001:DB8:0::9]", "*.pods.example.com", "my_store"}
	s, _ := serveUntilCleanup(t, cfg)
	for name, want := range map[string]bool{
		"store.example.com": true, "192.0.2.9": true, "2001:db8::9": true, "a.pods.example.com": true, "my_store": true,
		"127.0.0.1": true, "other.example.com": false, "192.0.2.10": false,
	} {
		config := libraryConfig(t, cfg.SecretFile)
		config.ServerName = name
		conn, err := (&tls.Dialer{Config: config}).DialContext(t.Context(), "tcp", strings.TrimPrefix(s.ClientURLs()[0], "https://"))
		if err == nil {
			conn.Close()
		}
		if (err == nil) != want {
			t.Errorf("a client that expects %s: %v, want success: %t", name, err, want)
		}
	}
	list, err := rootClient(t, s, cfg.SecretFile).MemberList(t.Context())
	check(t, err)
	if got := list.Members[0].GetClientURLs(); !slices.Equal(got, s.ClientURLs()) {
		t.Errorf("the member advertises %q, want %q", got, s.ClientURLs())
	}
}

func TestInvalidClientNames(t *testing.T) {
	t.Parallel()
	cfg := withSecret(t, machine(t, "a"), secret.New())
	for want, names := range map[string][]string{
		"give only the host":        {"https://store", "store:2379", "[::1]:2379", "10.0.0.0/8"},
		"cannot name all addresses": {"0.0.0.0", "::"},
		"ASCII form":                {"bücher.example"},
		"give a DNS name":           {"", "*", "a.*.b", "a..b", "a b", "--name", "10.0.0.256", strings.Repeat("a", 64), strings.Repeat("a.", 128)},
	} {
		for _, name := range names {
			cfg.ClientNames = []string{"store", name}
			if err := cfg.Validate(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, want %q", name, err, want)
			}
		}
	}
	open := machine(t, "b")
	open.ClientNames = []string{"store"}
	if err := open.Validate(); err == nil || !strings.Contains(err.Error(), "--client-names needs --secret-file") {
		t.Errorf("without a secret: %v", err)
	}
}
