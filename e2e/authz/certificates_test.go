//go:build long

package authz

import (
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

func TestUserCertificates(t *testing.T) {
	t.Parallel()
	s := site{harness.StartProtected(t, 1, "--fleet-lock", "--enable-v2", "--client-names", "store.example")}
	t.Run("renew", s.testRenewCertificate)
	t.Run("refresh", s.testRefresh)
	t.Run("edited files", s.testEditedCertificate)
	t.Run("links", s.testLinksOutOfAFolder)
	t.Run("slips", s.testSlips)
	t.Run("HTTP", s.testCertificateOverHTTP)
	t.Run("names", s.testClientNames)
	t.Run("a change of the secret", s.testCertificateThroughAChange)
}

// certified returns the start of a command line that has the certificate of a folder, and no password.
func (s site) certified(folder string) string {
	return "coordctl --endpoints " + s.Endpoints()[0] + strings.ReplaceAll(" --cacert F/ca.pem --cert F/cert.pem --key F/key.pem ", "F", folder)
}

func (s site) testRenewCertificate(t *testing.T) {
	folder := s.NewCredentials(t, "kube", "--prefix", "/registry/", "--certificate")
	testenv.Must(t, os.CopyFS(folder+"-old", os.DirFS(folder)))
	if info, err := os.Stat(filepath.Join(folder, "key.pem")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("key.pem: %v, %v; want mode 0600", info, err)
	}
	s.NewCredentials(t, "admin", "--role", "root")
	for _, command := range []string{"renew kube", "refresh kube", "new other --locks --certificate"} {
		s.expect(t, "! coordctl --credentials admin credentials "+command, "needs the cluster's secret")
	}
	s.expect(t, s.certified("kube")+"put /registry/a one")
	s.expect(t, "! "+s.certified("kube")+"put /other one", "permission denied")
	s.expect(t, "coordctl --credentials kube get /registry/a", "one")

	s.expect(t, "coordctl $root credentials renew kube")
	s.expect(t, s.certified("kube")+"get /registry/a", "one")
	s.expect(t, "! coordctl $root credentials refresh kube --dir kube-old", "does not have the current password")
	s.expect(t, "! "+s.certified("kube-old")+"get /registry/a", "permission denied", "certificate has ended")
	s.expect(t, "! "+s.certified("kube-old")+"run --lock /registry/a -- true", "certificate has ended")
	s.expect(t, "coordctl $root user delete kube")
	s.expect(t, "! coordctl $root credentials refresh kube", "does not exist")
}

func (s site) testRefresh(t *testing.T) {
	folder := s.NewCredentials(t, "shop", "--prefix", "/shop/")
	testenv.Must(t, os.CopyFS(folder+"-old", os.DirFS(folder)))
	s.expect(t, "! coordctl $root credentials refresh admin --dir shop --certificate", "other files than the credentials of admin")
	s.expect(t, "! coordctl $root credentials refresh shop --dir missing", "--dir")

	testenv.Must(t, os.WriteFile(filepath.Join(folder, "ca.pem"), nil, 0o600))
	testenv.Must(t, os.WriteFile(filepath.Join(folder, "key.pem"), []byte("the shop's own"), 0o600))
	s.expect(t, "coordctl $root credentials refresh shop", "Refreshed ca.pem in the folder shop", "key.pem stays unchanged")
	s.expect(t, "! coordctl $root credentials refresh shop --certificate", "coordctl has not made")

	testenv.Must(t, os.Remove(filepath.Join(folder, "key.pem")))
	s.expect(t, "coordctl $root credentials refresh shop --certificate", "Refreshed ca.pem, cert.pem, key.pem in the folder shop")
	s.expect(t, s.certified("shop")+"put /shop/a one")
	s.expect(t, "coordctl --credentials shop-old get /shop/a", "one")
}

func (s site) testEditedCertificate(t *testing.T) {
	folder := s.NewCredentials(t, "edited", "--prefix", "/edited/", "--certificate")
	for _, name := range []string{"ca.pem", "cert.pem", "key.pem"} {
		file := filepath.Join(folder, name)
		harness.WriteFile(t, file, []byte("\ufeff"+strings.ReplaceAll(string(harness.ReadFile(t, file)), "\n", "\r\n")))
	}
	s.expect(t, s.certified("edited")+"get /edited/a")
	s.expect(t, "coordctl $root credentials renew edited")
	s.expect(t, s.certified("edited")+"get /edited/a")

	harness.WriteFile(t, filepath.Join(folder, "cert.pem"), harness.ReadFile(t, filepath.Join(folder, "ca.pem")))
	s.expect(t, "coordctl $root credentials renew edited", "cert.pem stays unchanged, because coordctl has not made it")
}

func (s site) testLinksOutOfAFolder(t *testing.T) {
	folder := s.NewCredentials(t, "linked", "--prefix", "/linked/", "--certificate")
	link := func(name string) string {
		testenv.Must(t, os.Rename(filepath.Join(folder, name), folder+"-"+name))
		testenv.Must(t, os.Symlink("../linked-"+name, filepath.Join(folder, name)))
		return folder + "-" + name
	}
	shared := link("ca.pem")
	s.expect(t, "coordctl $root credentials renew linked")
	harness.WriteFile(t, shared, []byte("old"))
	s.expect(t, "! coordctl $root credentials renew linked", "link out of the folder", "coordctl secret ca")
	if got := string(harness.ReadFile(t, shared)); got != "old" {
		t.Errorf("the file outside the folder has %q", got)
	}
	harness.WriteFile(t, shared, []byte(s.Coordctl(t, "secret", "ca", s.SecretFile)))
	s.expect(t, "coordctl $root credentials refresh linked")

	link("key.pem")
	s.expect(t, "! coordctl $root credentials renew linked", "replace the link")
	s.expect(t, s.certified("linked")+"get /linked/a")
}

func (s site) testSlips(t *testing.T) {
	s.expect(t, "coordctl $root credentials new slip --prefix /a/,/b/ --lock-prefix a/,b/", `--prefix "/a/,/b/" is one`, `--lock-prefix "a/,b/" is one`)
	s.expect(t, "coordctl $root credentials refresh slip/")
	if out := s.Coordctl(t, "credentials", "renew", "slip/"); strings.Contains(out, "Warning") {
		t.Errorf("renew warns although it has found the folder:\n%s", out)
	}
	const remedy = "credentials refresh slip --dir astray --certificate"
	s.expect(t, "coordctl $root credentials renew slip --dir astray", "found no folder", "any certificate have ended", remedy)
	s.expect(t, "coordctl $root "+remedy, "cert.pem")
}

func (s site) testCertificateOverHTTP(t *testing.T) {
	folder := s.NewCredentials(t, "browser", "--role", "root", "--certificate")
	pair, err := tls.LoadX509KeyPair(filepath.Join(folder, "cert.pem"), filepath.Join(folder, "key.pem"))
	testenv.Must(t, err)
	config, err := secret.ClientConfig(s.SecretFile)
	testenv.Must(t, err)
	config.Certificates = []tls.Certificate{pair}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	defer client.CloseIdleConnections()

	// The JSON gateway, which the console uses, and v2 take no certificate for a user.
	expect := func(fetchSite string, isValid bool) {
		t.Helper()
		for _, door := range []struct {
			method, path, body string
			takesCertificates  bool
		}{
			{http.MethodPost, "/fleetlock/v1/steady-state", `{"client_params": {"id": "m", "group": "default"}}`, true},
			{http.MethodGet, "/locksmith/v1/groups", "", true},
			{http.MethodPost, "/v3/kv/range", `{"key": "YQ=="}`, false},
			{http.MethodPost, "/coord.v1/locks/list", `{"name": "a"}`, false},
			{http.MethodGet, "/v2/keys/", "", false},
		} {
			request, err := http.NewRequestWithContext(harness.Context(t), door.method, s.Endpoints()[0]+door.path, strings.NewReader(door.body))
			testenv.Must(t, err)
			request.Header = http.Header{"Fleet-Lock-Protocol": {"true"}, "Sec-Fetch-Site": {fetchSite}}
			response, err := client.Do(request)
			testenv.Must(t, err)
			response.Body.Close()
			if want := isValid && door.takesCertificates; (response.StatusCode == http.StatusOK) != want || response.StatusCode == http.StatusNotFound {
				t.Errorf("%s, %s: %s, want success: %t", door.path, fetchSite, response.Status, want)
			}
		}
	}
	expect("same-origin", true)
	expect("cross-site", false)
	s.expect(t, "coordctl $root user delete browser")
	client.CloseIdleConnections()
	client.Transport = &http.Transport{TLSClientConfig: config, DisableKeepAlives: true} // the member closes older connections
	expect("same-origin", false)
}

func (s site) testClientNames(t *testing.T) {
	out := s.Coordctl(t, "credentials", "new", "far", "--role", "reboots", "--client-urls", "https://store.example:2379,https://other.example:2379")
	if !strings.Contains(out, "other.example is not in the certificate") || strings.Contains(out, "store.example is not") {
		t.Errorf("want a warning of other.example alone:\n%s", out)
	}
}

func (s site) testCertificateThroughAChange(t *testing.T) {
	s.NewCredentials(t, "api", "--prefix", "/api/", "--certificate")
	old, next := string(harness.ReadFile(t, s.SecretFile)), secret.New()+"\n"
	for _, step := range []struct{ content, status string }{
		{old + next, "move the new line to the top"}, {next + old, "with a certificate of an old line: api"}, {next, "nothing is left to do"},
	} {
		testenv.Must(t, os.WriteFile(s.SecretFile+".new", []byte(step.content), 0o600))
		testenv.Must(t, os.Rename(s.SecretFile+".new", s.SecretFile))
		var status string
		shown := retry.Until(harness.Context(t), 300*time.Millisecond, func() bool {
			s.expect(t, s.certified("api")+"get /api/a")
			status = s.Coordctl(t, "secret", "status")
			return strings.Contains(status, step.status)
		})
		if !shown {
			t.Fatalf("secret status does not say %q:\n%s", step.status, status)
		}
		s.expect(t, "coordctl $root credentials refresh api")
		s.expect(t, s.certified("api")+"get /api/a")
	}
}
