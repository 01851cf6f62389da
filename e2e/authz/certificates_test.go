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
	t.Run("no password, users off", s.testRenewWithoutPassword)
	t.Run("renew", s.testRenewCertificate)
	t.Run("refresh", s.testRefresh)
	t.Run("edited files", s.testEditedCertificate)
	t.Run("links", s.testLinksOutOfAFolder)
	t.Run("slips", s.testSlips)
	t.Run("no password", s.testRenewWithoutPassword)
	t.Run("another cluster", s.testFolderOfAnotherCluster)
	t.Run("hints", s.testHints)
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
	s.expect(t, "! "+s.certified("kube")+"put /other one", "permission denied", "grant kube --prefix")
	s.expect(t, s.certified("kube")+"locks")
	s.expect(t, "coordctl --credentials kube get /registry/a", "one")

	s.expect(t, "coordctl $root credentials renew kube")
	s.expect(t, s.certified("kube")+"get /registry/a", "one")
	s.expect(t, "! coordctl $root credentials refresh kube --dir kube-old", "does not have the current password")
	s.expect(t, "! "+s.certified("kube-old")+"get /registry/a", "permission denied", "certificate has ended")
	s.expect(t, "! "+s.certified("kube-old")+"run --lock /registry/a -- true", "certificate has ended")
	s.expect(t, "coordctl $root user delete kube")
	s.expect(t, "! coordctl $root credentials refresh kube", "does not exist")
	s.expect(t, "! coordctl $root credentials renew kube", "first delete or move the directory kube")
}

func (s site) testRefresh(t *testing.T) {
	folder := s.NewCredentials(t, "shop", "--prefix", "/shop/")
	testenv.Must(t, os.CopyFS(folder+"-old", os.DirFS(folder)))
	s.expect(t, "! coordctl $root credentials refresh admin --dir shop --certificate", "other files than the credentials of admin")
	s.expect(t, "! coordctl $root credentials refresh shop --dir missing", "--dir")

	testenv.Must(t, os.WriteFile(filepath.Join(folder, "ca.pem"), nil, 0o600))
	testenv.Must(t, os.WriteFile(filepath.Join(folder, "key.pem"), []byte("the shop's own"), 0o600))
	s.expect(t, "coordctl $root credentials refresh shop", "Refreshed ca.pem in the directory shop", "key.pem stays unchanged")
	s.expect(t, "! coordctl $root credentials refresh shop --certificate", "without cert.pem", "move key.pem away")

	testenv.Must(t, os.Remove(filepath.Join(folder, "key.pem")))
	s.expect(t, "coordctl $root credentials refresh shop --certificate", "Refreshed ca.pem, cert.pem, key.pem in the directory shop")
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
	s.expect(t, "! coordctl $root credentials renew linked", "link out of the directory", "coordctl secret ca")
	if got := string(harness.ReadFile(t, shared)); got != "old" {
		t.Errorf("the file outside the directory has %q", got)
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
		t.Errorf("renew warns although it has found the directory:\n%s", out)
	}
	const remedy = "credentials refresh slip --dir astray --certificate"
	s.expect(t, "coordctl $root credentials renew slip --dir astray", "found no credentials directory", "any certificate have ended", remedy)
	s.expect(t, "coordctl $root "+remedy, "cert.pem")
}

func (s site) testRenewWithoutPassword(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "fleetlock")
	s.Coordctl(t, "user", "add", "fleetlock", "--no-password")
	s.expect(t, "! coordctl $root credentials renew fleetlock --dir "+folder, "cannot get one")
	if _, err := os.Stat(folder); err == nil {
		t.Error("the refused command has left a directory")
	}
	s.Coordctl(t, "user", "delete", "fleetlock")
}

func (s site) testFolderOfAnotherCluster(t *testing.T) {
	folder := s.NewCredentials(t, "late", "--prefix", "/late/")
	testenv.Must(t, os.CopyFS(folder+"-here", os.DirFS(folder)))
	keyring, err := secret.Parse([]byte(secret.New()))
	testenv.Must(t, err)
	other := map[string]string{"ca.pem": string(keyring.ClientCAsPEM()), "password": "other", "endpoints": "https://other.invalid:1"}
	replace := func(names ...string) {
		for _, name := range names {
			harness.WriteFile(t, filepath.Join(folder, name), []byte(other[name]))
		}
	}
	replace("ca.pem", "password", "endpoints")
	s.expect(t, "! coordctl $root credentials refresh late", "belongs to another")
	s.expect(t, "! coordctl $root credentials renew late", "another cluster", "--client-urls")
	for name, want := range other {
		if got := string(harness.ReadFile(t, filepath.Join(folder, name))); got != want {
			t.Errorf("a refused command has changed %s", name)
		}
	}
	s.expect(t, "coordctl --credentials late-here get /late/a")
	s.expect(t, "coordctl $root credentials renew late --client-urls "+s.Endpoints()[0])

	// Any one of the three files shows that the folder is ours.
	for _, names := range [][]string{{"ca.pem", "password"}, {"ca.pem", "endpoints"}, {"password", "endpoints"}} {
		replace(names...)
		s.expect(t, "coordctl $root credentials renew late")
	}
	harness.WriteFile(t, filepath.Join(folder, "endpoints"), []byte("http://other.invalid:1"))
	s.expect(t, "! coordctl $root credentials renew late", "nothing was changed", "correct that file")
}

func (s site) testHints(t *testing.T) {
	folder := s.NewCredentials(t, "killed", "--locks")
	testenv.Must(t, os.Rename(filepath.Join(folder, "password"), filepath.Join(folder, "password.pending")))
	harness.WriteFile(t, filepath.Join(folder, "password"), []byte("old"))
	s.expect(t, "! coordctl --credentials killed locks", "authentication failed", "password.pending")
	s.expect(t, "! coordctl $root credentials refresh killed", "password.pending")
	s.expect(t, "! coordctl $root user delete root", "needs the user root")
	s.expect(t, "! coordctl $root role delete root", "needs the user root")
}

// testStaleAdministrator runs when the members and the folder fresh have a new CA, and the folder stale does not.
func (s site) testStaleAdministrator(t *testing.T, fresh string) {
	s.expect(t, "coordctl --credentials stale credentials new lacking --locks", "lacks the CA", "refresh lacking")
	s.expect(t, "coordctl --credentials stale credentials renew fresh")
	if got := strings.Count(string(harness.ReadFile(t, filepath.Join(fresh, "ca.pem"))), "BEGIN"); got != 2 {
		t.Errorf("the renewed directory has %d CAs, want 2", got)
	}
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
	s.NewCredentials(t, "stale", "--role", "root")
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
		if step.content == old+next {
			s.testStaleAdministrator(t, s.NewCredentials(t, "fresh", "--locks"))
		}
		s.expect(t, "coordctl $root credentials refresh api")
		s.expect(t, s.certified("api")+"get /api/a")
	}
}
