//go:build long

package packages

import (
	"cmp"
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

// TestPreinstRefusesOnlyOldHolders runs the script beside the files of a holder, with a fake systemctl and a fake sleep.
func TestPreinstRefusesOnlyOldHolders(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "unshare")
	const (
		leader = "lock-leader@app.service"
		timer  = "lock-timer@app.service"

		// The state of a unit is in the files /run/UNIT.pid and /run/UNIT.active.
		leaderRuns = "echo 7 >/run/" + leader + ".pid; : >/run/" + leader + ".active; "
		timerWaits = "echo 7 >/run/" + timer + ".pid; "
		systemctl  = `[ ! -e /run/no-bus ] || exit 1
			for unit; do :; done # the last argument
			case $1 in
			is-active) test -e "/run/$unit.active" ;;
			show) cat "/run/$unit.pid" 2>/dev/null || echo 0 ;;
			esac`

		run = `mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system /run/lock-leader/app
			script=$PWD/deploy/packages/locksmith.preinst; cd /run/lock-leader/app; eval "$1"
			PATH=$0:$PATH /bin/sh "$script" $2 2>&1 || echo "exit $?"`
	)

	for name, c := range map[string]struct {
		setup     string // runs in the directory of the holder
		meanwhile string // runs while the script sleeps
		args      string // "": those of an upgrade by dpkg
		refused   string
	}{
		"no holder":               {},
		"a current leader":        {setup: leaderRuns + "echo parts take-over >lock-leader"},
		"a current timer":         {setup: timerWaits + "echo parts take-over >lock-timer; echo each start waits >serving"},
		"a file being written":    {setup: timerWaits + ": >serving", meanwhile: "echo each start waits >serving"},
		"a holder that ends":      {setup: timerWaits + ": >serving", meanwhile: "rm serving"},
		"a holder that restarts":  {setup: timerWaits + ": >serving", meanwhile: "echo 8 >/run/" + timer + ".pid"},
		"stale files":             {setup: ": >lock-leader; echo parts >lock-timer; : >serving"},
		"a stale mark at a start": {setup: leaderRuns + ": >lock-leader; rm /run/*.active"},
		"a systemctl that fails":  {setup: timerWaits + ": >serving; : >/run/no-bus"},
		"another root":            {setup: leaderRuns + ": >lock-leader; export DPKG_ROOT=/mnt"},
		"an aborted upgrade":      {setup: leaderRuns + ": >lock-leader", args: "abort-upgrade 2.0"},

		"a leader with an empty mark": {setup: leaderRuns + ": >lock-leader", refused: leader},
		"a leader without take-over":  {setup: leaderRuns + "echo parts >lock-leader", refused: leader},
		"a timer with an empty mark":  {setup: timerWaits + ": >lock-timer", refused: timer},
		"an empty file serving":       {setup: timerWaits + ": >serving", refused: timer},
		"an upgrade by rpm":           {setup: leaderRuns + ": >lock-leader", args: "2", refused: leader},
	} {
		t.Run(name, func(t *testing.T) {
			fakes := t.TempDir()
			for program, script := range map[string]string{"systemctl": systemctl, "sleep": c.meanwhile} {
				testenv.Must(t, os.WriteFile(filepath.Join(fakes, program), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
			}

			out := harness.RunInRoot(t, "unshare", "--mount", "sh", "-ec", run, fakes, c.setup, cmp.Or(c.args, "upgrade 1.0 2.0"))
			if c.refused == "" {
				if out != "" {
					t.Errorf("the script prints %q", out)
				}
				return
			}
			for _, want := range []string{c.refused, "Upgrade to 05156552 first", "exit 1"} {
				if !strings.Contains(out, want) {
					t.Errorf("the script prints %q, want %q in it", out, want)
				}
			}
		})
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
