//go:build long

package machines_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	// patchSettings fill in the hooks of the guide's file, and shorten its times. In a container, needrestart checks no kernel.
	patchSettings = `machine: {stage: %d}
triggers: {needrestart: false}
hooks: {before: [[/usr/local/bin/serve]], after: [[/usr/local/bin/serve]]}
health: {stable_for: 1s, deadline: %s}
notify: {format: json, url: "%s/message"}
silence: {url: "%s", matchers: ['instance="{hostname}"']}
poll: 500ms
`
	// serveHook stops or starts nginx, and tells Alertmanager as Prometheus would.
	serveHook = `#!/bin/sh -e
case $LOCKSMITH_HOOK in
before) systemctl stop nginx; end=2100-01-01T00:00:00Z ;;
after) systemctl start nginx; end=$(date -u +%%FT%%T.%%NZ) ;;
esac
curl -fsS --noproxy '*' -H Content-Type:application/json %s/api/v2/alerts \
	-d "[{\"labels\": {\"alertname\": \"Down\", \"instance\": \"$LOCKSMITH_HOSTNAME\"}, \"endsAt\": \"$end\"}]"
`
	pagerSettings = `route: {receiver: pager, group_by: [instance], group_wait: 0s, group_interval: 1s}
receivers: [{name: pager, webhook_configs: [{url: "%s/page", send_resolved: false}]}]
`
	// goodScript does what updates of the agent and of systemd do. One machine needs a reboot.
	goodScript = `#!/bin/sh -e
systemctl restart locksmithd
systemctl daemon-reexec
systemd-inhibit --list | grep 'is updating the machine'
if locksmithctl reboot; then exit 1; fi
[ $(hostname) != b ] || touch /run/reboot-required
`
)

// sshCheck finds the checks of sshd in the guide and in the example inventory. The machines of a patchNight run no sshd.
var sshCheck = regexp.MustCompile(`(?m)^ *exec:.*\n(?: *- \[.*\n)+`)

// patchNight is a packaged, protected cluster of web servers with an Alertmanager. Machine a is the canary.
type patchNight struct {
	*night
	webhook, alertmanager string // URLs

	mu       sync.Mutex
	received map[string][]string // bodies by path
}

// TestPatchNight follows docs/guides/updates.md: a good package reaches all machines in turn and pages nobody, and a bad one stops at the canary.
func TestPatchNight(t *testing.T) {
	n := newPatchNight(t)
	startProbe(t, n.Machines, 1)
	start := strings.Replace(doccode.Find(t, "updates", "locksmithctl rollout start"), "--at 02:00", "", 1)
	if !strings.Contains(start, "--expires ") {
		t.Errorf("the night of the guide does not end in the morning: %s", start)
	}

	n.publish("2", "DEBIAN/postinst", goodScript)
	publishDeb(t, n.c, deb{name: "site", version: "2.1"})
	n.sh(n.c, "systemd-run --unit=night -p RemainAfterExit=yes "+start)
	n.b.WaitBoots(harness.WithTimeout(t, rolloutTime), 2)

	// The mirror of c is ahead, so c waits until the canary has got the same version.
	n.await(n.a, "locksmithctl rollout status --group web | grep '2 of 3 done'")
	n.await(n.a, "locksmithctl plan --group web | grep 'no canary has run site 2.1 yet'")
	n.sh(n.c, hasVersion("site", 1))
	publishDeb(t, n.a, deb{name: "site", version: "2.1"})
	n.await(n.a, "locksmithctl rollout wait")
	n.sh(n.a, "dpkg-query --show site | grep -wF 2.1")
	status := n.sh(n.a, "locksmithctl rollout status --group web")
	t.Log(status)
	for _, row := range []string{`a +1 +\S+ +no +-`, `b +1 +\S+ +yes +-`, `c +1 +\S+ +no +-`} {
		if !regexp.MustCompile(`(?m)^` + row + `$`).MatchString(status) {
			t.Errorf("the status lacks the row %q", row)
		}
	}
	n.await(n.a, "locksmithctl updates --group web | grep '3 of 3 fully updated'")
	stayed(t, n.a)
	stayed(t, n.c)
	if pages := n.got("/page", ""); len(pages) > 0 {
		t.Errorf("the planned outages have paged: %q", pages)
	}

	n.configure(n.a, 0, "3s")
	n.sh(n.a, "systemctl reload locksmithd")
	n.publish("3", "etc/nginx/site.conf", "nonsense;\n")
	t.Log(n.sh(n.a, "code=0; "+strings.TrimSpace(start)+" || code=$?; test $code = 3"))
	harness.Await(t, "nobody is paged for the broken canary", func() bool { return len(n.got("/page", `"instance":"a"`)) > 0 })
	harness.Await(t, "no message says that the rollout has failed", func() bool { return len(n.got("/message", `"rollout_failed"`)) > 0 })
	if told := n.got("/message", `"machine_`); len(told) != 1 || !harness.ContainsAll(told[0], []string{`"hostname":"a"`, "site 3"}) {
		t.Errorf("the messages about machines are %q, want one that names the canary and the package", told)
	}
	n.sh(n.b, "dpkg-query --show site | grep -w 2")

	n.configure(n.a, 0, "5m")
	n.sh(n.a, "systemctl reload locksmithd")
	n.publish("4", "etc/nginx/site.conf", "")
	n.sh(n.a, doccode.Find(t, "updates", "locksmithctl rollout retry")+"locksmithctl rollout wait")
	n.onAll("dpkg-query --show site | grep -w 4")
}

func newPatchNight(t *testing.T) *patchNight {
	testenv.Need(t, lacking)
	testenv.NeedProgram(t, "nginx")
	r := newGuideFleet(t, debian(t), buildPackages(t), func(s *machines.Spec) {
		s.Files["/etc/nginx/nginx.conf"] = nginxConfig + "include /etc/nginx/site*.conf;\n"
		s.Files["/etc/systemd/system/nginx.service.d/test.conf"] = nginxDropIn
		s.Units = append(s.Units, "nginx.service")
	})
	n := &patchNight{night: &night{rollout: r, a: r.Machines[0], b: r.Machines[1], c: r.Machines[2], guide: readGuide(t)}, received: map[string][]string{}}
	n.startWebhook()
	n.startAlertmanager()
	n.onAll("mkdir /var/lib/dpkg/updates; dpkg --install /opt/coordd.deb /opt/locksmith.deb")
	n.protect()
	for i, m := range r.Machines {
		createAptRepository(t, m)
		execute(t, m, "dpkg", "--install", publishDeb(t, m, deb{name: "site", version: "1"}))
		m.WriteFile("/usr/local/bin/serve", fmt.Sprintf(serveHook, n.alertmanager))
		m.WriteFile(agentSettings, sshCheck.ReplaceAllString(address(doccode.Find(t, "updates", "store:")), ""))
		n.configure(m, min(i, 1), "5m")
	}
	n.onAll("chmod +x /usr/local/bin/serve; systemctl enable --now --no-block coordd")
	n.awaitVoters()
	n.sh(n.a, strings.Replace(doccode.Find(t, "updates", "locksmithctl policy"), "--soak 1h", "--soak 1s", 1))
	n.onAll("systemctl enable --now locksmithd")
	n.await(n.a, "locksmithctl plan | grep '3 idle'")
	return n
}

func (n *patchNight) configure(m *machines.Machine, stage int, deadline string) {
	m.WriteFile(examplesDir+"60-test.yaml", fmt.Sprintf(patchSettings, stage, deadline, n.webhook, n.alertmanager))
}

// publish adds a version of the package "site" with one file to the repositories of all machines.
func (n *patchNight) publish(version, path, content string) {
	for _, m := range n.Machines {
		publishDeb(n.T, m, deb{name: "site", version: version, files: map[string]string{path: content}})
	}
}

func (n *patchNight) startWebhook() {
	listener, err := net.Listen("tcp", machines.HostIP+":0")
	testenv.Must(n.T, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the sender repeats what is cut off
		n.mu.Lock()
		defer n.mu.Unlock()
		if json.Valid(body) && !slices.Contains(n.received[r.URL.Path], string(body)) {
			n.received[r.URL.Path] = append(n.received[r.URL.Path], string(body))
		}
	})}}
	server.Start()
	n.Cleanup(server.Close)
	n.webhook = server.URL
}

// got returns the different bodies that a path has received, and that contain a text.
func (n *patchNight) got(path, text string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.received[path]), func(body string) bool { return !strings.Contains(body, text) })
}

func (n *patchNight) startAlertmanager() {
	const listen = machines.HostIP + ":9093" // in the network of this test program
	dir := n.TempDir()
	settings := filepath.Join(dir, "alertmanager.yml")
	harness.WriteFile(n.T, settings, fmt.Appendf(nil, pagerSettings, n.webhook))
	cmd := exec.CommandContext(n.Context(), testenv.NeedProgram(n.T, "prometheus-alertmanager"),
		"--config.file="+settings, "--storage.path="+dir, "--web.listen-address="+listen, "--cluster.listen-address=")
	testenv.Must(n.T, cmd.Start())
	n.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	n.alertmanager = "http://" + listen
	n.await(n.a, "curl -fsS --noproxy '*' "+n.alertmanager+"/-/ready")
}
