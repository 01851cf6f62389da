//go:build long

package machines_test

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	passwordFile = "/etc/locksmith/credentials/password"
	moreHosts    = `coordd_members: {hosts: {d: {ansible_host: %s, coordd_settings: {COORDD_LOG_LEVEL: info, COORDD_PRE_VOTE: true}}}}
locksmith_agents:
  hosts:
    web: {ansible_host: %s, locksmith_settings: {machine: {group: web}}}
all: {vars: {locksmith_policies: {default: --soak 1s, web: --max 2}}}
`
)

// TestAnsibleSetup follows docs/guides/ansible.md from bare machines to a patch night, and adds hosts.
func TestAnsibleSetup(t *testing.T) {
	f := newAnsibleFleet(t)
	if shown := address(doccode.Find(t, "ansible", "coordd_members:")); !strings.Contains(f.readFile("inventory.yml"), shown) {
		t.Errorf("the guide's inventory is not the example:\n%s", shown)
	}
	f.play("--check")
	f.checkBadInventories()
	f.checkNewSecretNeedsProof()
	f.onAll("test ! -e /etc/coordd; touch /run/reboot-required")

	f.play()
	f.expect(f.sh(f.a, "coordctl status"), "OK", "3 of 3 voters")
	f.sh(f.a, "coordctl backup verify /var/lib/coordd-backup")
	f.sh(f.a, `locksmithctl policy -o json | grep '"count_missing": true'; locksmithctl members -o json | grep '"required": true'`)
	f.sh(f.a, `locksmithctl policy -o json | grep '"soak_seconds": 3600'; ! systemctl list-timers --all | grep locksmith-night`)
	f.await(f.a, "locksmithctl plan | grep '3 waiting for a rollout'")
	f.refuses("unknown flag: --zoen", "--limit", "b", "-e", "{coordd_settings: {COORDD_ZOEN: r1}}")
	f.refuses("the nearest one is BACKUP_KEEP", "--limit", "a", "-e", "{coordd_backup_settings: {BACKUP_KEPP: 90d}}")
	f.checkAddedHosts()
	for _, args := range [][]string{nil, {"--check"}} {
		if recap := f.play(args...); regexp.MustCompile(`changed=[^0]`).MatchString(recap) {
			t.Errorf("another run with %q reports changes: %s", args, recap)
		}
	}
	for _, m := range f.Machines {
		stayed(t, m)
	}
	f.checkNotLogged(f.a, secretFile)
	f.checkNotLogged(f.web, passwordFile)
	f.checkPatchNight()
}

// TestAnsibleChanges runs the playbook on a fleet that serves.
func TestAnsibleChanges(t *testing.T) {
	f := newAnsibleFleet(t)
	f.play()
	f.sh(f.a, "coordctl put greeting hello")
	f.checkRefusals()
	f.checkReinstalledFirstHost()
	f.checkBadSettings()
	f.checkInterruptedUpgrade()
	f.checkUnreachableMember()
	f.checkRestore()
}

func (f *ansibleFleet) checkBadInventories() {
	f.refuses("does not support", "-e", "{coordd_settings: {COORDD_DATA_DIR: /srv}}")
	f.refuses("as machine.group: wbe.", "--limit", "a", "-e", "{locksmith_policies: {wbe: --max 2}}")
	f.refuses("as machine.group: wbe.", "--limit", "a", "-e", "{locksmith_nights: {wbe: {start: daily}}}")
	f.refuses("does not support", "--limit", "a", "-e", "{locksmith_nights: {default: {start: daily, expires: 1h}}}")

	f.c.WriteFile("/etc/machine-id", f.b.ID+"\n")
	f.refuses("with another host: b, c.")
	f.c.WriteFile("/etc/machine-id", f.c.ID+"\n")
}

func (f *ansibleFleet) checkNewSecretNeedsProof() {
	f.refuses("outside of --limit: b, c.", "--limit", "a")

	f.sh(f.c, "systemctl stop ssh")
	f.refuses("outside of --limit: c.")
	f.sh(f.c, "systemctl start ssh")

	f.b.WriteFile("/var/lib/coordd/member/snap/db", "data")
	f.refuses("has left files on b.")
	f.sh(f.b, "rm -r /var/lib/coordd")

	f.b.WriteFile("/etc/coordd/coordd.env", "COORDD_DATA_DIR=/srv/coordd\n")
	f.refuses("by hand on b.")
	f.sh(f.b, "rm -r /etc/coordd")
}

func (f *ansibleFleet) checkAddedHosts() {
	before := f.invocation(f.a)
	f.writeFile("more.yml", fmt.Sprintf(moreHosts, f.d.IP, f.web.IP))
	f.web.WriteFile("/etc/locksmith/credentials/user", "left-by-an-interrupted-run")
	f.web.WriteFile(agentSettings, "hooks: {before: [[/usr/local/bin/missing-drain]]}\n")
	f.play("--limit", "web")
	if !strings.Contains(f.log.String(), "missing-drain") {
		f.Error("the playbook does not warn of a hook that does not exist")
	}
	f.sh(f.web, "rm "+agentSettings)
	f.sh(f.web, "test ! -e /etc/coordd")
	f.await(f.web, "locksmithctl plan | grep 'Group web: 0 of 2 slots taken.*1 waiting for a rollout'")
	if out, err := f.try(f.web, "locksmithctl policy --max 3"); err == nil {
		f.Errorf("a host's credentials change the policy: %s", out)
	}

	f.play()
	f.sh(f.a, "coordctl member plan | grep -E 'd +observer'; coordctl status")
	f.sh(f.d, "journalctl --unit coordd | grep log-level=info")
	if f.invocation(f.a) != before {
		f.Error("an added member has restarted another one")
	}
}

// checkNotLogged looks for the content of a file in the output of all runs, and in all journals.
func (f *ansibleFleet) checkNotLogged(owner *machines.Machine, path string) {
	content := f.sh(owner, "cat "+path)
	logs := map[string]string{"Ansible": f.log.String()}
	for _, m := range f.Machines {
		journal, err := m.Journal(f.Context(), "")
		testenv.Must(f.T, err)
		logs[m.Name] = journal
	}
	for name, log := range logs {
		if strings.Contains(log, strings.TrimSpace(content)) || strings.Contains(log, base64.StdEncoding.EncodeToString([]byte(content))) {
			f.Errorf("the log of %s has the content of %s", name, path)
		}
	}
}

func (f *ansibleFleet) checkPatchNight() {
	group := []*machines.Machine{f.a, f.b, f.c, f.d}
	for _, m := range group {
		publishDeb(f.T, m, deb{name: "site", version: "2"})
	}
	start := doccode.Steps(doccode.Find(f.T, "ansible", "ssh root@10.0.0.1 locksmithctl rollout start"))[0]
	testenv.Must(f.T, start.Check(f.sh(f.a, strings.TrimPrefix(start.Command, "ssh root@10.0.0.1 "))))
	for _, m := range group {
		m.WaitBoots(harness.WithTimeout(f.T, playbookTime), 2)
		f.sh(m, "dpkg-query --show site | grep -w 2")
	}
	f.await(f.a, "locksmithctl rollout wait; coordctl status")
	stayed(f.T, f.web)
}

func (f *ansibleFleet) checkRefusals() {
	f.sh(f.b, "cp /etc/coordd/secret /root; (echo; coordctl secret new -) >>/etc/coordd/secret")
	f.refuses("/etc/coordd/secret differs", "--limit", "a")
	f.sh(f.b, "cp /root/secret /etc/coordd")

	f.sh(f.b, "systemctl stop coordd")
	f.refuses("stopped by hand on b.", "--limit", "b")
	f.sh(f.b, "systemctl start coordd")

	const ownOptions = "/etc/systemd/system/" + aptUpgrade + ".d/override.conf"
	f.b.WriteFile(ownOptions, "[Service]\nEnvironment=UPGRADE_OPTIONS=--autoremove\n")
	f.refuses("and lacks --security.", "--limit", "b", "-e", "locksmith_upgrade_options=--security")
	f.sh(f.b, "rm "+ownOptions)

	f.b.WriteFile(agentSettings, "strategy: etcd-lock\n")
	f.sh(f.b, "locksmithctl set-max 0")
	f.refuses("own files set strategy.", "--limit", "b", "-e", "{locksmith_policies: {default: --max 2}}")
	f.sh(f.b, "rm "+agentSettings)
	f.expect(f.sh(f.b, "locksmithctl set-max 1"), "Old-Max: 0")
}

func (f *ansibleFleet) checkReinstalledFirstHost() {
	secret := f.sh(f.a, "cat "+secretFile)
	f.a.Reinstall()
	f.firstBoot(f.a)
	f.play("--limit", "a")
	if f.sh(f.a, "cat "+secretFile) != secret {
		f.Fatal("the reinstalled host has another secret")
	}
	f.expect(f.sh(f.a, "coordctl get greeting"), "hello")
	f.await(f.a, "coordctl status | grep 'forget a'")
	f.sh(f.a, "locksmithctl forget a")
	f.await(f.a, "coordctl status")
}

func (f *ansibleFleet) checkBadSettings() {
	f.refuses("there is no such setting", "--limit", "b", "-e", "{locksmith_settings: {pol: 1s}}")
	f.sh(f.b, "locksmithd config")

	for range 2 { // the retry must not go on to the next member
		f.refuses("status=1/FAILURE", "-e", "{coordd_settings: {COORDD_ELECTION_TIMEOUT: 1}}")
		for _, m := range []*machines.Machine{f.b, f.c} {
			f.sh(m, "systemctl is-active coordd; ! grep ELECTION_TIMEOUT /etc/coordd/coordd.env")
		}
	}
	f.play()
	f.await(f.a, "coordctl status")
}

// checkInterruptedUpgrade ends a run between the installation and the restarts. The next run must make up for them.
func (f *ansibleFleet) checkInterruptedUpgrade() {
	before := map[*machines.Machine]string{f.a: f.invocation(f.a), f.b: f.invocation(f.b), f.c: f.invocation(f.c)}
	f.release("v1.0.1")
	f.refuses("unknown flag", "-e", "{locksmith_policies: {default: --nonsense}}")
	f.sh(f.c, "dpkg-query --show coordd | grep -F 1.0.1")
	f.play()
	for m, invocation := range before {
		if f.invocation(m) == invocation {
			f.Errorf("%s still runs the old program", m.Name)
		}
		f.sh(m, "locksmithctl history --group unit-coordd.service | grep -E 'granted +"+m.Name+" '")
	}
	f.sh(f.a, "coordctl status")
}

// checkUnreachableMember checks that a store without its first member gets another agent, and restarts no member.
func (f *ansibleFleet) checkUnreachableMember() {
	before := f.invocation(f.b)
	f.a.PowerCut()
	f.writeFile("more.yml", fmt.Sprintf("locksmith_agents: {hosts: {web: {ansible_host: %s}}}", f.web.IP))
	f.refuses("2 of 3 voters", "-e", "{coordd_settings: {COORDD_LOG_LEVEL: warn}}")
	f.sh(f.web, "locksmithctl explain web")
	f.sh(f.b, "! grep LOG_LEVEL /etc/coordd/coordd.env")
	if f.invocation(f.b) != before {
		f.Error("a member has restarted while another one was down")
	}
}

// checkRestore loses all members. The playbook must not put an empty cluster in their place.
func (f *ansibleFleet) checkRestore() {
	secret := f.sh(f.b, "cat "+secretFile)
	snapshot := f.sh(f.b, "coordctl snapshot save /root/backup.db >/dev/null 2>&1; cat /root/backup.db")
	for _, m := range []*machines.Machine{f.a, f.b, f.c} {
		m.Reinstall()
		f.firstBoot(m)
	}
	f.refuses("No member has a secret, but an earlier cluster has left files on web.")
	f.b.WriteFile(secretFile, secret)
	f.play("--tags", "install")
	f.refuses("No member has a store")

	f.b.WriteFile("/root/backup.db", snapshot)
	f.sh(f.b, "coordctl snapshot restore /root/backup.db --data-dir /var/lib/coordd")
	f.play()
	f.expect(f.sh(f.a, "coordctl get greeting"), "hello")
}

// invocation returns an ID that changes with each start of a member.
func (f *ansibleFleet) invocation(m *machines.Machine) string {
	return show(f.T, m, "coordd.service", "InvocationID")
}
