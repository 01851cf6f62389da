//go:build long

package machines_test

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// installRPM builds and installs an empty package. Its arguments are its name and, optionally, the Unix time of the
// installation. HEADER and SCRIPTS add lines to its spec file. rpm counts whole seconds, so the script keeps a second away
// from what happens before and after.
const installRPM = `#!/bin/sh -e
cd "$(mktemp -d)"
printf 'Name: %s\nVersion: 1\nRelease: 1\nSummary: s\nLicense: l\nBuildArch: noarch\n%b\n%%description\n%%files\n%b' "$1" "$HEADER" "$SCRIPTS" >spec
rpmbuild -bb --quiet --define "_topdir $PWD" spec
sleep 1
env ${2:+SOURCE_DATE_EPOCH=$2} rpm --install --nodeps RPMS/noarch/*.rpm
sleep 1
`

// withWholeSandbox gives the agent its own /proc, as on a real machine, and the boot ID in another file.
func withWholeSandbox(s *machines.Spec) {
	delete(s.Files, "/etc/systemd/system/locksmithd.service.d/container.conf")
	s.Files["/etc/tmpfiles.d/boot-id.conf"] = "f /run/boot-id - - - - %b\n"
	s.Files[examplesDir+"10-boot-id.yaml"] = "machine: {boot_id_file: /run/boot-id}\n"
}

// TestDNF runs the trigger with the real dnf and rpm. Only an update may cause a reboot.
func TestDNF(t *testing.T) {
	testenv.NeedProgram(t, "dnf")
	testenv.NeedProgram(t, "rpmbuild")
	r := newRollout(t, 1, 1, withWholeSandbox, func(s *machines.Spec) {
		s.Files["/usr/local/bin/install-rpm"] = installRPM
		s.Files["/etc/dnf/dnf.conf"] = "[main]\n"
		s.Files["/etc/dnf/plugins/needs-restarting.d/own.conf"] = "own\n"
		s.Files["/etc/yum.repos.d/far.repo"] = "[far]\nbaseurl=http://127.0.0.1:9/\nskip_if_unavailable=0\n"
	})
	m := r.Machines[0]
	wantAnswer := func(want string) {
		t.Helper()
		if out := execute(t, m, "locksmithd", "check"); !strings.Contains(out, "\nwanted     "+want) {
			t.Errorf("the agent does not say %q:\n%s", want, out)
		}
	}
	execute(t, m, "install-rpm", "glibc", "1000000000")
	m.WriteFile(agentSettings, "triggers: {dnf: true}\n") // the quorum blocks the only member
	execute(t, m, "systemctl", "restart", "locksmithd")
	wantAnswer("no\n")

	m.WriteFile("/etc/dnf/dnf.conf", "not a setting\n")
	wantAnswer("no answer: trigger: dnf: needs-restarting: exit code 1: Config error")
	m.WriteFile("/etc/dnf/dnf.conf", "[main]\n")

	// The package is in the database while its last script runs.
	const lastScript = `SCRIPTS=%posttrans\nlocksmithd check >/run/answer || true\n`
	execute(t, m, "env", lastScript, "install-rpm", "own")
	if out := execute(t, m, "cat", "/run/answer"); !strings.Contains(out, "no answer: trigger: dnf: a transaction is running") {
		t.Errorf("during a transaction, the agent says:\n%s", out)
	}
	wantAnswer("dnf: own\n")

	// dnf itself misses these, because the agent starts after the update.
	execute(t, m, "install-rpm", "microcode_ctl")
	execute(t, m, "env", "HEADER=Provides: kernel-uname-r = 1-1.noarch+64k", "install-rpm", "kernel-64k-core")
	execute(t, m, "systemctl", "stop", "locksmithd")
	m.WriteFile(examplesDir+"60-one-member.yaml", "blockers: {quorum: false}\n")
	execute(t, m, "systemctl", "start", "--no-block", "locksmithd")
	r.awaitReboots(m)
	if log, err := m.Journal(t.Context(), "locksmithd.service"); !strings.Contains(log, `wanted="dnf: kernel-64k-core, microcode_ctl"`) {
		t.Errorf("the machine has rebooted for another reason: %v\n%s", err, log)
	}
	wantAnswer("no\n")
}
