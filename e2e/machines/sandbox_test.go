//go:build long

package machines_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	examplesDir = "/etc/locksmith/locksmithd.yaml.d/"
	seenLog     = "/var/lib/locksmith/seen"
	// probe writes one line for each run: its own name, and what a program of the operator can access in the sandbox.
	probe = `#!/bin/sh
see() { name=$1; shift; "$@" >/dev/null 2>&1 && printf ' %s' "$name"; }
{
	printf '%s' "${0##*/}"
	see modules test -d /usr/lib/modules/6.1.0-test
	see tmp test -e /tmp/backup.lock
	see others test -e /srv/private/lock
	see processes pgrep -f 'sleep 86399'
	see user sh -c 'test "$(runuser -u nobody -- id -un)" = nobody'
	see home test -r "$HOME/.kube/config"
	see systemctl systemctl is-active nginx.service
	see curl curl -fsS http://127.0.0.1:8080/ready
	see needrestart sh -c 'needrestart -b -k | grep -q NEEDRESTART-VER'
	see run touch /run/probe /tmp/probe
	echo
} >> "${STATE_DIRECTORY:-/run}/seen"
`
	allSeen = " modules tmp others processes user home systemctl curl needrestart run"
	// answer is a small HTTP server for the health checks.
	answer = `#!/bin/sh
while read -r line && [ ${#line} -gt 1 ]; do :; done
printf 'HTTP/1.0 200 OK\r\n\r\nok'
`
)

// examples returns the manual's settings for triggers, blockers, hooks, health checks and silences.
func examples(t *testing.T) []string {
	t.Helper()
	return []string{
		doccode.Find(t, "agent", "triggers:"),
		fromKey(t, doccode.Find(t, "windows-and-limits", "windows:"), "blockers"),
		doccode.Find(t, "hooks", "hooks:"),
		fromKey(t, doccode.Find(t, "notifications", "notify:"), "silence"),
	}
}

// fromKey returns the end of a settings file, from a top-level key on.
func fromKey(t *testing.T, settings, key string) string {
	t.Helper()
	start := strings.Index(settings, "\n"+key+":")
	if start < 0 {
		t.Fatalf("these settings lack the key %s:\n%s", key, settings)
	}
	return settings[start:]
}

// prometheus starts a server on the bridge that reports no alerts, also as Alertmanager.
func prometheus(t *testing.T) (url string) {
	t.Helper()
	listener, err := net.Listen("tcp", machines.HostIP+":0")
	testenv.Must(t, err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v2/alerts" {
			fmt.Fprint(w, "[]")
			return
		}
		fmt.Fprint(w, `{"status":"success","data":{"resultType":"vector","result":[]}}`)
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return "http://" + listener.Addr().String() + "/"
}

// withExamples adds the programs and services of the examples to a machine.
func withExamples(s *machines.Spec) {
	for _, name := range []string{"needs-reboot", "backup-running", "drain", "undrain", "selftest", "restarted"} {
		s.Files["/usr/local/bin/"+name] = probe
	}
	s.Files["/usr/local/bin/needs-reboot"] += "exit 1 # no reboot is needed\n"
	s.Files["/usr/local/bin/answer"] = answer
	for _, port := range []string{"8080", "5432"} {
		s.Files["/etc/systemd/system/answer"+port+".socket"] = "[Socket]\nListenStream=127.0.0.1:" + port + "\nAccept=yes\n"
		s.Files["/etc/systemd/system/answer"+port+"@.service"] = "[Service]\nExecStart=/usr/local/bin/answer\nStandardInput=socket\n"
		s.Units = append(s.Units, "answer"+port+".socket")
	}
	s.Files["/etc/systemd/system/nginx.service"] = "[Service]\nExecStart=sleep 86399\nUser=nobody\n"
	s.Units = append(s.Units, "nginx.service")
	s.Files["/usr/lib/modules/6.1.0-test/modules.dep"] = ""
	s.Files["/root/.kube/config"] = ""
	s.Files["/etc/tmpfiles.d/probe.conf"] = "f /tmp/backup.lock\nd /srv/private 0700 nobody\nf /srv/private/lock\n"
	s.Files["/etc/locksmith/restart-nginx.env"] = "LOCKSMITHCTL_STABLE_FOR=1s\nLOCKSMITHCTL_CHECK=/usr/local/bin/restarted\n"
}

// TestExamplesInTheSandbox runs the examples of the guides with the shipped units. Their programs must see the same
// as outside the sandbox, and the machine must reboot and return.
func TestExamplesInTheSandbox(t *testing.T) {
	r := newProtectedRollout(t, 1, withExamples, func(s *machines.Spec) {
		s.Programs["/usr/bin/locksmithctl"] = testenv.Program(t, "locksmithctl")
		s.Files["/usr/lib/systemd/system/lock-restart@.service"] = deployed(t, "lock-restart@.service")
		s.Files["/etc/systemd/system/lock-restart@.service.d/container.conf"] = deployed(t, "locksmithd-container.conf")
	})
	m := r.Machines[0]
	url := prometheus(t)
	servers := strings.NewReplacer("https://prometheus.example.com/", url, "https://alertmanager.example.com/", url)
	for i, block := range examples(t) {
		m.WriteFile(fmt.Sprintf("%s50-example-%d.yaml", examplesDir, i), servers.Replace(block))
	}
	// A list replaces the one before it, so the check for a standby joins that of the guide here.
	_, standbyCheck, _ := strings.Cut(doccode.Find(t, "agent", "health:"), "  exec:\n")
	m.WriteFile(examplesDir+"60-standby.yaml", "health:\n  exec:\n    - [/usr/local/bin/selftest]\n"+standbyCheck)
	m.WriteFile(examplesDir+"60-one-member.yaml", "blockers: {quorum: false, min_uptime: 0s}\n")
	m.WriteFile(examplesDir+"60-no-rpm.yaml", "triggers: {dnf: false}\n") // TestDNF has it
	execute(t, m, "systemctl", "restart", "locksmithd.service")
	r.wantReboots(m)
	r.awaitReboots(m)
	seen := execute(t, m, "cat", seenLog)
	for _, name := range []string{"needs-reboot", "backup-running", "drain", "selftest", "undrain"} {
		if !strings.Contains("\n"+seen, "\n"+name+allSeen) {
			t.Errorf("%s did not run, or did not see%s:\n%s", name, allSeen, seen)
		}
	}
	const coordinator = "/run/update-engine/coordinator.conf" // for triggers.update_engine
	if said := execute(t, m, "runuser", "-u", "nobody", "--", "cat", coordinator); said != "NAME=locksmithd\nSTRATEGY=etcd-lock\nSTATE=running" {
		t.Errorf("%s contains %q", coordinator, said)
	}
	if out, err := m.Exec(t.Context(), "flock", "--nonblock", "--exclusive", coordinator, "true"); err == nil {
		t.Errorf("%s is not locked: %s", coordinator, out)
	}
	execute(t, m, "systemctl", "start", "lock-restart@nginx")
	if seen := execute(t, m, "cat", "/run/seen"); seen != "restarted"+allSeen {
		t.Errorf("the check of a restart saw %q", seen)
	}
}
