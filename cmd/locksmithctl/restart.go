package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

func restartCommand(f *pflag.FlagSet) command {
	var c restart.Config
	var check string
	var release bool
	f.DurationVar(&c.Wait, "wait", time.Hour, "longest wait for a slot")
	f.DurationVar(&c.StableFor, "stable-for", 10*time.Second, "how long the unit must stay active")
	f.DurationVar(&c.Deadline, "deadline", 10*time.Minute, "time for the restart, --stable-for and --check together")
	f.StringVar(&check, "check", "", `command that must exit with 0, repeated until --deadline; split at spaces, or a list: [/bin/sh, -c, "a | b"]`)
	f.StringVar(&c.Zone, "zone", "", "failure domain of this machine, if the policy limits zones (default the agent's)")
	f.StringVar(&c.Member, "member", "", "member of the store that this restart stops: its name, auto for the one on this machine, or none (default: restart finds out)")
	f.BoolVar(&release, "release", false, "restart nothing; clean up after a killed restart of the unit")
	return command{
		Use:   "restart UNIT",
		Short: "Restart a systemd unit when it is this machine's turn",
		Long: `restart waits for a slot, restarts the systemd unit UNIT on this machine, waits until the unit has
been active for --stable-for, and releases the slot. Run it on all machines at once: they restart the
unit one after another. A unit that is stopped is started. An alias stands for the unit's own name.
Like lock-restart@UNIT, it takes --check and its other own flags from /etc/locksmith/restart.env and
restart-UNIT.env, unless a flag or variable says otherwise.

The machines share the slots of a group such as unit-nginx.service, or of --group. A group has one slot unless
set-max changes it. Instances of a template take turns too: the limit of unit-ceph-mon@.service is for
all ceph-mon@HOST together.

On a machine with an agent, a restart counts as down in the agent's group: it waits for the limits and
the pause of that group, and the machine does not reboot meanwhile. The agent's health checks must pass
afterwards. Of its window, blockers and canaries, restart only warns, unless its setting commands.obey
names them. On the machine of a member of the store, restart waits until the others are a healthy quorum.

A service under lock-leader@ restarts only on its leader. On a standby, restart starts nothing.

If the restart fails, the unit does not stay active, or a check does not pass within --deadline, this
machine keeps its slot and all others wait. Repair the unit and start it: the machine's agent releases
the slot when the checks pass, unless plan says otherwise. Without an agent, or with a --check that is
not in the unit's file, run restart on this machine again. To continue without the machine:
  locksmithctl --group unit-nginx.service unlock
After three failures in a row, the circuit breaker pauses that group. Give it to resume, too.

INT, TERM and a terminal that hangs up interrupt a restart. It releases its slot if it was still waiting.
Later it keeps the slot as after a failure, because the state of the unit is unknown. A second restart on
the same machine waits for the first, while 'systemctl restart lock-restart@UNIT' supersedes the one that
this unit runs. --release cleans up after a killed restart; lock-restart@.service runs it.

Exit codes:
  0    the unit was restarted and is healthy, or this machine stands by; with --release: nothing to report
  1    the unit may not be healthy and the machine keeps its slot, or nothing was done
  2    wrong command line
  124  no slot within --wait, or interrupted while waiting: nothing was restarted`,
		Example: `  locksmithctl restart nginx
  locksmithctl --group web restart nginx --stable-for 1m --check 'curl -fsS http://127.0.0.1/healthz'
  systemctl restart lock-restart@nginx`,
		LinuxOnly: true,
		Group:     ignoresGroup,
		Args:      cobra.ExactArgs(1),
		Check: func(r request) (err error) {
			// A mistake in the files or in the check must not prevent the cleanup of --release.
			if err := r.followUnitFiles(r.Args[0]); err != nil && !release {
				return err
			}
			if err := checkRestartTimes(&c); err != nil {
				return err
			}
			c.Check, err = r.parseCheck(check)
			if err != nil && !release {
				return fmt.Errorf("--check: %w", err)
			}
			return nil
		},
		Run: func(r request) error {
			unitGroup := action.ResolveUnit(r.Ctx, &c, r.Args[0])
			r.groupFlag = cmp.Or(r.groupFlag, unitGroup)
			r.machine.IsPrefixGiven = f.Changed("prefix")
			r.Doing = "restarting " + c.Unit
			c.Report = r.reportState

			run := restartUnit
			if r.dryRun {
				run = tryRestart
			} else if release {
				run = cleanUpRestart
			}
			return r.connect(func(r request) error { return r.restartFailure(&c, run(r, &c)) })
		},
	}
}

func checkRestartTimes(c *restart.Config) error {
	switch {
	case c.Wait <= 0:
		return fmt.Errorf("--wait %v must be above 0", human.Duration(c.Wait))
	case c.StableFor < 0:
		return fmt.Errorf("--stable-for %v must not be negative", human.Duration(c.StableFor))
	case c.Deadline <= c.StableFor:
		return fmt.Errorf("--deadline %v must be above --stable-for %v", human.Duration(c.Deadline), human.Duration(c.StableFor))
	}
	return nil
}

func restartUnit(r request, c *restart.Config) error {
	// Without a terminal, the end of an ssh session only closes the output. The next line must not kill a restart that has its slot.
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	defer signal.Stop(brokenPipes)

	extendTimeout(c.Wait + c.Deadline)
	return r.connectedMachine().Restart(r.Ctx, c)
}

// tryRestart prints what a restart would do now.
func tryRestart(r request, c *restart.Config) error {
	slot, err := r.connectedMachine().TryRestart(r.Ctx, c)
	if errors.Is(err, restart.ErrStandby) {
		why := restart.StandsBy(c.Unit)
		return r.print(say(why, "Would do nothing: %s.\n", why))
	}
	if err != nil {
		return err
	}
	return r.print(r.locked(slot))
}

func cleanUpRestart(r request, c *restart.Config) error {
	return r.connectedMachine().CleanUpRestart(r.Ctx, c)
}

// restartFailure adds the hint and the exit code to the error of a restart.
func (s *session) restartFailure(c *restart.Config, err error) error {
	if err == nil {
		return nil
	}

	f := &failure{text: "Error restarting " + c.Unit + ": " + err.Error(), hint: s.withheld}
	isLate := errors.Is(err, restart.ErrNoSlot)
	if isLate {
		f.code = exitNotAcquired
	}
	if errors.Is(err, restart.ErrKept) {
		f.hint = keptSlotHint(c)
	} else if !isLate && isLoginProblem(err) {
		f.hint = strings.TrimSpace(s.endpointProblems() + "\n" + s.loginHint())
	}
	return f
}

// keptSlotHint says how to free the slots of a restart that has failed.
func keptSlotHint(c *restart.Config) string {
	hint := "Repair the unit, and repeat the restart here. To let the other machines continue instead, run: " +
		slots.UnlockCommand(c.Group.Name(), c.Name())
	if c.Second == nil {
		return hint
	}

	var flags []string
	if c.SecondPrefix != "" {
		flags = append(flags, "--prefix "+c.SecondPrefix)
	}
	if c.Second.Name() != c.Group.Name() {
		flags = append(flags, "--group "+c.Second.Name())
	}
	return hint + "\nThen run that again with " + strings.Join(flags, " ") + "."
}

// extendTimeout tells systemd, if it started this command for a unit, that the command has
// a time limit of its own, which may be longer than the unit's TimeoutStartSec=.
func extendTimeout(limit time.Duration) {
	const toEnd = 5 * time.Minute // to release a slot or to say why it is kept
	_, _ = daemon.SdNotify(false, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (limit+toEnd).Microseconds()))
}
