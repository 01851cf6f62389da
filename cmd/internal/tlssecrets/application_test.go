package tlssecrets

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"strings"
	"testing"
)

// newApplication calls NewApplication with one of a cluster's Secrets as the CA.
func newApplication(t *testing.T, secrets map[string]pair, ca string) (*Application, error) {
	t.Helper()
	input, err := json.Marshal(secret{Metadata: metadata{ca}, Data: secrets[ca]})
	if err != nil {
		t.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(secrets["c-client"].CA)
	return NewApplication("shop", bytes.NewReader(input), trusted, true)
}

func TestApplicationIsOnlyAClient(t *testing.T) {
	secrets, users := complete(t), map[string]bool{}
	for range 2 {
		a, err := newApplication(t, secrets, "c-ca")
		if err != nil {
			t.Fatal(err)
		}
		var manifest bytes.Buffer
		if err := a.WriteSecret(&manifest, nil); err != nil {
			t.Fatal(err)
		}
		own, server := new(secret), &secret{Data: secrets["c-server"]}
		if err := json.Unmarshal(manifest.Bytes(), own); err != nil {
			t.Fatal(err)
		}
		if err := (Config{}).check(&secret{Data: secrets["c-peer"]}, server, own); err != nil {
			t.Error(err)
		}
		if _, err := verify(own, server, x509.ExtKeyUsageServerAuth); err == nil {
			t.Error("the application can pose as a server")
		}
		if users[a.User] {
			t.Errorf("two certificates have the user %s", a.User)
		}
		users[a.User] = true
	}
}

func TestApplicationNeedsTheClientsCA(t *testing.T) {
	secrets := complete(t)
	secrets["other-ca"] = complete(t)["c-ca"]
	for ca, want := range map[string]string{
		"c-peer-ca": "c-peer-ca is not the CA", "c-client": "c-client is not the CA", "other-ca": "other-ca is not the CA", "empty": "read its CA",
	} {
		if _, err := newApplication(t, secrets, ca); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %s: %v, want %q", ca, err, want)
		}
	}
	for _, input := range []string{"", "kind: Secret"} {
		if _, err := NewApplication("shop", strings.NewReader(input), x509.NewCertPool(), true); err == nil || !strings.Contains(err.Error(), "JSON") {
			t.Errorf("with %q: %v, want an error that names the format", input, err)
		}
	}
}

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{
		"a": true, "shop-2": true, strings.Repeat("a", 50): true, strings.Repeat("a", 51): false, "": false, "Shop": false, "-a": false, "a_b": false,
	} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("%q: %v", name, err)
		}
	}
}
