package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/agent"
	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/cmd/internal/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
)

func newRestartCommand(s *session) *cobra.Command {
	var c restart.Config
	var check string
	var release bool
	cmd := &cobra.Command{
		Use:   "restart UNIT",
		Short: "Restart a systemd unit when it is this machine's turn",
		Long: `restart waits for a slot, restarts the systemd unit UNIT on this machine, waits until the unit has
been active for --stable-for, and releases the slot. Run it on all machines at once: they restart the
unit one after another.

The machines share the slots of the group unit-<UNIT>, or of -group. A group has one slot unless
set-max changes it. Restarts of coordd and etcd also wait while another member of the store is down
for a restart or a reboot. If coordd keeps its voters, they wait until the others are a healthy quorum.

If the restart fails, the unit does not stay active, or --check does not pass within --deadline, this
machine keeps its slot and all others wait. Repair the unit and run restart on this machine again, or
release the slot:
  locksmithctl -group unit-nginx.service unlock

An interrupted restart releases its slot if it was still waiting. Later it keeps the slot, because the
state of the unit is unknown. --release cleans up after a killed restart; lock-restart@.service runs
it.

Exit codes:
  0    the unit was restarted and is healthy; with --release: nothing to report
  1    the unit may not be healthy and the machine keeps its slot, or nothing was done
  2    wrong command line
  124  no slot within --wait, or interrupted while waiting: nothing was restarted`,
		Example: `  locksmithctl restart nginx
  locksmithctl -group web restart nginx --stable-for 1m --check 'curl -fsS http://127.0.0.1/healthz'
  systemctl start lock-restart@nginx`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case c.Wait <= 0:
				return fmt.Errorf("--wait %v must be above 0", c.Wait)
			case c.StableFor < 0:
				return fmt.Errorf("--stable-for %v must not be negative", c.StableFor)
			case c.Deadline <= c.StableFor:
				return fmt.Errorf("--deadline %v must be above --stable-for %v", c.Deadline, c.StableFor)
			}
			c.Unit, c.Check = bus.UnitName(args[0]), strings.Fields(check)
			s.groupFlag = cmp.Or(s.groupFlag, restart.GroupOf(c.Unit))
			return s.connected(cmd, "restarting "+c.Unit, func() error { return restartFailure(&c, s.restart(&c, release)) })
		},
	}
	f := cmd.Flags()
	f.DurationVar(&c.Wait, "wait", time.Hour, "longest wait for a slot")
	f.DurationVar(&c.StableFor, "stable-for", 10*time.Second, "how long the unit must stay active")
	f.DurationVar(&c.Deadline, "deadline", 10*time.Minute, "time for the restart, --stable-for and --check together")
	f.StringVar(&check, "check", "", "command that must exit with 0; split at spaces, run without a shell, repeated until --deadline")
	f.StringVar(&c.Zone, "zone", "", "failure domain of this machine, if the policy limits zones")
	f.StringVar(&c.Member, "member", "", "member of the store that this restart stops: its name, auto for the one on this machine, or none (default auto for coordd and etcd, else none)")
	f.BoolVar(&release, "release", false, "restart nothing; clean up after a killed restart of the unit")
	return cmd
}

// restart restarts the unit of c, or cleans up after a killed restart.
func (s *session) restart(c *restart.Config, release bool) (err error) {
	c.Report = func(line string) { // for systemctl first, so that a reader of the output finds the same text there
		_, _ = daemon.SdNotify(false, "STATUS="+line) // without a service manager, nobody needs it
		fmt.Fprintln(s.cmd.ErrOrStderr(), line)
	}
	c.LockDir = cmp.Or(os.Getenv("RUNTIME_DIRECTORY"), "/run/locksmith") // systemd sets it
	c.Group, c.Boots = s.group, agent.Boots(s.stateDir)
	if err := thisMachine(&c.Record); err != nil {
		return err
	}
	short, cancel := context.WithTimeout(s.cmd.Context(), s.client.Timeout)
	defer cancel()
	if release && !s.dryRun { // with a short timeout, because it runs when a unit has ended
		return restart.Release(short, *c)
	}
	usual := map[string]string{"coordd.service": config.MemberAuto, "etcd.service": config.MemberAuto}[c.Unit]
	member := cmp.Or(c.Member, usual, config.MemberNone)
	c.Blocked = func(ctx context.Context) ([]string, error) { return host.WhyNotRestart(ctx, s.store, member) }
	if c.Member, err = host.Member(short, s.store, member); err != nil {
		return fmt.Errorf("cannot find the member of the store on this machine; set --member: %w", err)
	}
	if s.dryRun {
		return s.lock(short, slots.Record{ID: c.ID, Hostname: c.Hostname, Zone: c.Zone, Member: c.Member})
	}
	extendTimeout(c.Wait + c.Deadline)
	return restart.Run(s.cmd.Context(), *c, bus.Systemd{})
}

func restartFailure(c *restart.Config, err error) error {
	if err == nil {
		return nil
	}
	f := &failure{text: "Error restarting " + c.Unit + ": " + err.Error()}
	if errors.Is(err, restart.ErrKept) {
		f.hint = fmt.Sprintf("Repair the unit and restart it here again, or release the slot: locksmithctl -group %s unlock %s", c.Group.Name(), c.ID)
	}
	if errors.Is(err, restart.ErrNoSlot) {
		f.code = exitNotAcquired
	}
	return f
}

// extendTimeout tells systemd, if it started this command for a unit, that the command has
// a time limit of its own, which may be longer than the unit's TimeoutStartSec=.
func extendTimeout(limit time.Duration) {
	const toEnd = 5 * time.Minute // to release a slot or to say why it is kept
	_, _ = daemon.SdNotify(false, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (limit+toEnd).Microseconds()))
}
