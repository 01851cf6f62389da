package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
)

func TestDefaultsOfAProtectedStore(t *testing.T) {
	keyring, err := secret.Parse([]byte(secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	const folder, file = "/etc/locksmith/credentials", "/etc/coordd/secret"
	for _, c := range []struct {
		hasFolder, hasSecret bool
		store, want          string // want has the folder, the secret and the endpoints, or an error
	}{
		{false, false, "{}", " [http://127.0.0.1:2379]"},
		{false, true, "{}", file + " [https://127.0.0.1:2379]"},
		{false, true, "{endpoints: ['b:1']}", file + " [b:1]"},
		{true, true, "{}", folder + " [https://a:1]"},
		{true, false, "{endpoints: ['https://b:1']}", folder + " [https://b:1]"},
		{true, false, "{secret_file: /other}", "/other [https://127.0.0.1:2379]"},
		{false, true, "{endpoints: ['http://b:1']}", " [http://b:1]"},
		{false, true, "{ca_file: /ca.pem, endpoints: ['https://b:1']}", " [https://b:1]"},
		{true, false, "{username: u}", " [http://127.0.0.1:2379] " + folder + " is not used"},
		{false, false, "{credentials: /c, secret_file: /s}", "remove one"},
		{false, false, "{credentials: /c, username: u}", "it replaces store.ca_file"},
		{false, false, "{secret_file: /s, endpoints: ['http://b:1']}", "write https://"},
	} {
		files := map[string]string{etc: "store: " + c.store}
		if c.hasSecret {
			files[file] = secret.New()
		}
		if c.hasFolder {
			files[folder+"/user"], files[folder+"/password"] = "u", "p"
			files[folder+"/endpoints"], files[folder+"/ca.pem"] = "https://a:1", string(keyring.ClientCAsPEM())
		}
		root := tree(t, files)
		l, err := Load(Input{Root: root})
		if err != nil {
			if strings.Contains(c.want, "[") || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%+v: %v", c, err)
			}
			continue
		}
		s := l.Config.Store
		got := strings.ReplaceAll(fmt.Sprintf("%s %v %s", s.Credentials+s.SecretFile, s.Endpoints, strings.Join(l.Warnings, "; ")), root, "")
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
