//go:build long

package machines_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// The suites of an [archive].
const (
	stable    = "stable"
	security  = "stable-security"
	backports = "stable-backports"
)

const archiveKeyring = "/etc/apt/keyrings/archive.asc"

// releaseFields has what Debian's Release files say about each suite.
var releaseFields = map[string]string{
	stable:    "Label: Debian\n",
	security:  "Label: Debian-Security\n",
	backports: "Label: Debian Backports\nNotAutomatic: yes\nButAutomaticUpgrades: yes\n",
}

// archive is a signed repository for all machines of a test.
type archive struct {
	*testing.T
	url     string
	gpgHome string

	mu       sync.Mutex
	files    map[string][]byte // by the path of their URL
	modified time.Time         // each change adds a second, so that apt notices it
}

func newArchive(t *testing.T) *archive {
	testenv.NeedProgram(t, "gpg")
	testenv.NeedProgram(t, "dpkg-deb")
	home, err := os.MkdirTemp("", "gpg") // its sockets need a short path
	testenv.Must(t, err)
	t.Cleanup(func() {
		_ = exec.Command("gpgconf", "--homedir", home, "--kill", "gpg-agent").Run() // the agent also ends without its folder
		os.RemoveAll(home)
	})

	a := &archive{T: t, gpgHome: home, files: map[string][]byte{}, modified: time.Now().Add(-time.Hour)}
	a.gpg("", "--passphrase", "", "--quick-generate-key", "archive", "ed25519", "sign", "1y")
	for suite := range releaseFields {
		a.publish(suite)
	}

	listener, err := net.Listen("tcp", machines.HostIP+":0")
	testenv.Must(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: a}}
	server.Start()
	t.Cleanup(server.Close)
	a.url = server.URL
	return a
}

func (a *archive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	content, ok := a.files[r.URL.Path]
	modified := a.modified
	a.mu.Unlock()

	if !ok {
		http.NotFound(w, r)
		return
	}
	http.ServeContent(w, r, "", modified, bytes.NewReader(content))
}

func (a *archive) gpg(input string, args ...string) string {
	a.Helper()
	cmd := exec.CommandContext(a.Context(), "gpg", append([]string{"--homedir", a.gpgHome, "--batch", "--armor"}, args...)...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()
	testenv.Must(a.T, err)
	return string(out)
}

// serve makes the archive the only source of a machine.
func (a *archive) serve(m *machines.Machine) {
	var sources string
	for suite := range releaseFields {
		sources += fmt.Sprintf("deb [signed-by=%s arch=all] %s %s main\n", archiveKeyring, a.url, suite)
	}
	m.WriteFile("/etc/apt/sources.list", sources)
	m.WriteFile(archiveKeyring, a.gpg("", "--export"))
}

// expireKey ends the validity of the key that the machines trust.
func (a *archive) expireKey(all []*machines.Machine) {
	_, fingerprint, _ := strings.Cut(a.gpg("", "--list-keys", "--with-colons"), "fpr:::::::::")
	a.gpg("", "--quick-set-expire", fingerprint[:40], "seconds=1")
	for _, m := range all {
		m.WriteFile(archiveKeyring, a.gpg("", "--export"))
	}
}

// publish adds packages to a suite, and signs it.
func (a *archive) publish(suite string, debs ...deb) {
	a.mu.Lock()
	defer a.mu.Unlock()

	const index = "main/binary-all/Packages"
	dir := "/dists/" + suite + "/"
	packages := bytes.Clone(a.files[dir+index])
	for _, d := range debs {
		name, content := "pool/"+d.name+"_"+d.version+".deb", a.build(d)
		a.files["/"+name] = content
		packages = fmt.Appendf(packages, "%sFilename: %s\nSize: %d\nSHA256: %x\n\n", d.controlFile(), name, len(content), sha256.Sum256(content))
	}

	a.modified = a.modified.Add(time.Second)
	release := fmt.Sprintf("Origin: Debian\n%sSuite: %s\nDate: %s\nArchitectures: all\nComponents: main\nSHA256:\n %x %d %s\n",
		releaseFields[suite], suite, a.modified.UTC().Format(time.RFC1123), sha256.Sum256(packages), len(packages), index)
	a.files[dir+index] = packages
	a.files[dir+"InRelease"] = []byte(a.gpg(release, "--clearsign"))
}

func (a *archive) build(d deb) []byte {
	dir := a.TempDir()
	files := map[string]string{"DEBIAN/control": d.controlFile()}
	maps.Copy(files, d.files)
	for path, text := range files {
		path = filepath.Join(dir, "tree", path)
		testenv.Must(a.T, os.MkdirAll(filepath.Dir(path), 0o755))
		testenv.Must(a.T, os.WriteFile(path, []byte(text), 0o755))
	}

	file := filepath.Join(dir, "built.deb")
	testenv.Must(a.T, exec.CommandContext(a.Context(), "dpkg-deb", "-Znone", "--build", filepath.Join(dir, "tree"), file).Run())
	return harness.ReadFile(a.T, file)
}
