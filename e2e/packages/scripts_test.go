//go:build long

package packages

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestScriptsSurviveSystemctl runs the scripts of the packages on a booted system whose systemctl always fails. A failed
// script would fail the whole update.
func TestScriptsSurviveSystemctl(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "unshare")
	fakes := t.TempDir()
	for name, status := range map[string]string{"systemctl": "1", "coordd": "0", "systemd-sysusers": "0", "systemd-tmpfiles": "0"} {
		testenv.Must(t, os.WriteFile(filepath.Join(fakes, name), []byte("#!/bin/sh\nexit "+status), 0o755))
	}
	const run = `mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system; PATH=$0 /bin/sh deploy/packages/$1 2>&1 >/dev/null`
	for call, failures := range map[string]int{
		"coordd.postinst 1": 2, "coordd.postinst 2": 2, "coordd.postinst configure 1.0": 2, "coordd.prerm 0": 1,
		"locksmith.postinst 1": 1, "locksmith.postinst 2": 2, "locksmith.postinst configure 1.0": 2, "locksmith.prerm 0": 1,
		"postrm 1": 1,
	} {
		stderr := harness.RunInRoot(t, "unshare", "--mount", "sh", "-ec", run, fakes, call)
		if strings.Count(stderr, "failed") != failures {
			t.Errorf("%s prints %q, want %d failures", call, stderr, failures)
		}
	}
}

// TestUpgradeKeepsABackupWithAMisspelledSetting checks that the script restarts the backup only if that can start again.
func TestUpgradeKeepsABackupWithAMisspelledSetting(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "unshare")
	fakes := t.TempDir()
	testenv.Must(t, os.Symlink(testenv.Program(t, "coordd"), filepath.Join(fakes, "coordd")))
	const systemctl = `if [ "$1" = show ]; then echo "$RUNNING"; else echo systemctl "$@"; fi`
	for name, script := range map[string]string{"systemctl": systemctl, "systemd-sysusers": "", "systemd-tmpfiles": ""} {
		testenv.Must(t, os.WriteFile(filepath.Join(fakes, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}

	// The shell stands for the running backup.
	const run = `mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /etc; mkdir -p /run/systemd/system /etc/coordd
		export RUNNING=$$; unset BACKUP_KEPP; echo "$1" >/etc/coordd/backup.env; PATH=$0 /bin/sh deploy/packages/coordd.postinst configure 1.0 2>&1`
	for setting, restarts := range map[string]bool{"BACKUP_KEEP=90d": true, "BACKUP_KEPP=90d": false} {
		out := harness.RunInRoot(t, "unshare", "--mount", "sh", "-ec", run, fakes, setting)
		if strings.Contains(out, "systemctl try-restart coordd-backup") != restarts {
			t.Errorf("%s: the script prints %q, want a restart: %t", setting, out, restarts)
		}
		if strings.Contains(out, "backup.env:1: BACKUP_KEPP is not a setting") == restarts {
			t.Errorf("%s: the script prints %q, want the mistake: %t", setting, out, !restarts)
		}
	}

	out := harness.RunInRoot(t, "env", "BACKUP_KEPP=90d", "unshare", "--mount", "sh", "-ec", run, fakes, "")
	if strings.Contains(out, "try-restart") || !strings.Contains(out, "BACKUP_KEPP is not a setting") {
		t.Errorf("beside a backup with a mistake in a drop-in, the script prints %q", out)
	}
}

// TestScriptsKeepTheGates checks that an upgrade marks the services of holders from before it, and that the generator cannot be
// removed while a service has a mark.
func TestScriptsKeepTheGates(t *testing.T) {
	fakes := t.TempDir()
	for _, name := range []string{"systemctl", "systemd-sysusers", "systemd-tmpfiles"} {
		testenv.Must(t, os.WriteFile(filepath.Join(fakes, name), []byte("#!/bin/sh\n"), 0o755))
	}

	const run = `scripts=$PWD/deploy/packages; export PATH="$0:$PATH" DPKG_ROOT="$1"; cd "$1"
		wants=etc/systemd/system/multi-user.target.wants
		mkdir -p $wants run/lock-leader/started run/lock-leader/job
		ln -s /nowhere $wants/lock-leader@site@enabled.service
		touch run/lock-leader/started/lock-leader run/lock-leader/job/lock-timer
		sh "$scripts/locksmith.postinst" configure 1.0
		ls etc/locksmith/gated
		rm $wants/* etc/locksmith/gated/site@*
		sh "$scripts/locksmith.prerm" remove 2>&1 | grep -o 'locksmithctl.*'
		sh "$scripts/locksmith.prerm" remove 2>/dev/null || echo refused
		rm etc/locksmith/gated/*
		sh "$scripts/locksmith.prerm" remove`
	const want = "site@enabled.service\nstarted.service\nlocksmithctl service ungate 'started'\nrefused"
	if got := harness.RunInRoot(t, "sh", "-ec", run, fakes, t.TempDir()); strings.TrimSpace(got) != want {
		t.Errorf("the scripts print %q, want %q", got, want)
	}
}
