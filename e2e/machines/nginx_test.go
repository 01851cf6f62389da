//go:build long

package machines_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	restartNginx = "lock-restart@nginx.service"
	nginxConfig  = `pid /run/nginx.pid;
events {}
http {
	access_log off;
	server { listen 80; return 200; }
}
`
	// nginxDropIn makes the directories of nginx's package, and lets a restart last for several rounds of the probe.
	nginxDropIn = "[Service]\nStateDirectory=nginx\nLogsDirectory=nginx\nExecStartPre=/bin/sleep 1\n"

	// The drain stops nginx, and then needs a token. No hook starts nginx again, because the boot does.
	drainToken  = "/etc/drain-token"
	webSettings = `store: {endpoints: [%s]}
rollouts: {reboot: true}
hooks: {before: [[systemctl, stop, nginx], [cat, ` + drainToken + `]]}
health: {http: [{url: "http://127.0.0.1/"}], stable_for: 1s}
poll: 500ms
`
)

// newWebServers boots four machines with nginx and an agent. Three are the members of a cluster with the secret in keys.
func newWebServers(t *testing.T, keys string) *rollout {
	t.Helper()
	r := &rollout{T: t, Fleet: newFleet(t)}
	testenv.NeedProgram(t, "nginx")
	var cluster []string
	for i := range 3 {
		address := fmt.Sprintf(machines.IPFormat, machines.FirstIP+i)
		r.endpoints = append(r.endpoints, "https://"+address+":2379")
		cluster = append(cluster, fmt.Sprintf("m%d=https://%s:2380", i+1, address))
	}
	for i := range 4 {
		spec := machines.Spec{
			Name: fmt.Sprintf("m%d", i+1), Disk: "/var/lib/locksmith",
			Programs: map[string]string{
				"/usr/bin/locksmithd":   testenv.Program(t, "locksmithd"),
				"/usr/bin/locksmithctl": testenv.Program(t, "locksmithctl"),
			},
			Files: map[string]string{
				secretFile:                    string(harness.ReadFile(t, keys)),
				"/etc/tmpfiles.d/secret.conf": "z " + secretFile + " 0600\n",
				agentSettings:                 fmt.Sprintf(webSettings, `"`+strings.Join(r.endpoints, `", "`)+`"`),
				"/etc/locksmith/restart.env":  "LOCKSMITHCTL_STABLE_FOR=1s\n",
				"/etc/nginx/nginx.conf":       nginxConfig,

				"/etc/systemd/system/nginx.service.d/test.conf": nginxDropIn,
			},
			Units: []string{"locksmithd.service", "nginx.service"},
		}
		for _, unit := range []string{"locksmithd.service", "lock-restart@.service"} {
			spec.Files["/usr/lib/systemd/system/"+unit] = deployed(t, unit)
			spec.Files["/etc/systemd/system/"+unit+".d/container.conf"] = deployed(t, "locksmithd-container.conf")
		}
		if i < len(cluster) {
			r.makeMember(&spec, r.endpoints[i], strings.Join(cluster, ","))
			spec.Files["/etc/tmpfiles.d/secret.conf"] = "z " + secretFile + " 0640 root coordd\n"
			spec.Files["/etc/coordd/coordd.env"] += "COORDD_SECRET_FILE=" + secretFile + "\n"
		}
		r.Add(spec)
	}
	r.boot()
	root, err := secret.RootConfig(keys)
	testenv.Must(t, err)
	r.connectWith(root)
	for _, m := range r.Machines {
		await(t, m, "systemctl is-active nginx")
		r.awaitAgent(m, "idle", "")
	}
	return r
}

// TestAllWaysMeet lets a kernel update, a rollout, restarts and a failing drain meet in a group with one slot. A probe
// must never find two machines out of service.
func TestAllWaysMeet(t *testing.T) {
	keys := harness.NewSecretFile(t)
	r := newWebServers(t, keys)
	operator := func(args ...string) {
		t.Helper()
		r.locksmithctl(append([]string{"--secret-file", keys, "--timeout", "1m"}, args...)...)
	}
	startProbe(t, r.Machines, 1)

	// No machine has the token, so the first drain fails halfway. All other reboots and restarts wait.
	operator("rollout", "start")
	r.wantReboots(r.Machines...)
	broken, others := r.awaitFailedDrain()
	for _, m := range others {
		r.awaitAgent(m, "queued", "")
		execute(t, m, "systemctl", "start", "--no-block", restartNginx)
		m.WaitJournal(harness.WithTimeout(t, rolloutTime), restartNginx, "Still waiting: ")
	}

	// The operator pauses the rollout, and repairs the machine with its own slot. The restarts go on, the reboots do not.
	operator("rollout", "pause", "--reason", "the drain fails")
	for _, m := range r.Machines {
		m.WriteFile(drainToken, "")
	}
	testenv.Must(t, run(t, broken, "systemctl start "+restartNginx))
	for _, m := range others {
		m.WaitJournal(harness.WithTimeout(t, rolloutTime), restartNginx, "Finished "+restartNginx)
		r.awaitAgent(m, "blocked", "is paused")
	}
	for _, m := range r.Machines {
		stayed(t, m)
	}

	// Each machine reboots once, for both the rollout and its update. One more restart competes with these reboots.
	operator("rollout", "retry", broken.Name)
	execute(t, broken, "systemctl", "start", "--no-block", restartNginx)
	operator("rollout", "resume")
	r.awaitReboots(r.Machines...)
	operator("rollout", "wait")
	for _, m := range r.Machines {
		r.awaitAgent(m, "idle", "")
		if boots := m.Boots(); len(boots) != 2 {
			t.Errorf("the machine %s has the boots %v, want two", m.Name, boots)
		}
		if isOutOfService(m) {
			t.Errorf("%s is out of service in the end", m.Name)
		}
	}
}

// awaitFailedDrain waits until a machine that has not rebooted waits for its health checks.
func (r *rollout) awaitFailedDrain() (broken *machines.Machine, others []*machines.Machine) {
	r.Helper()
	var i int
	r.awaitHolders("a machine to keep its slot after a failed drain", func(phases map[string]string) bool {
		i = slices.IndexFunc(r.Machines, func(m *machines.Machine) bool { return phases[m.Name] == "verifying" })
		return i >= 0
	})
	stayed(r.T, r.Machines[i])
	return r.Machines[i], slices.Concat(r.Machines[:i], r.Machines[i+1:])
}
