package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/agent"
	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/cmd/internal/locksmith/control"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/cmd/internal/locksmith/quorum"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

func newRebootCommand(s *session) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "reboot",
		Short: "Take a slot for this machine and reboot it",
		Long: `reboot takes a slot for this machine and reboots it at once. It respects the limits of the machine's
group, block inhibitors and the quorum of a store with three or more members, but not windows and other
blockers. The hooks before a reboot do not run: drain the machine first. If logind refuses, it releases the slot.

After the reboot locksmithd releases the slot when the machine is healthy. Without locksmithd, run
'locksmithctl unlock'. To reboot a machine again that is back but not healthy, run
'systemctl reboot': the machine still has its slot.`,
		Example: `  locksmithctl reboot
  locksmithctl reboot --reason 'a new disk' --dry-run`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if s.euid() != 0 && !s.dryRun {
				return &failure{text: "Must be root to initiate reboot."}
			}
			return s.connected(cmd, "locking", func() error {
				r := &reboot{session: s}
				if err := s.within(func(ctx context.Context) error { return r.prepare(ctx, reason) }); err != nil {
					return err
				}
				s.warnIfEmpty()
				return r.run(cmd.Context())
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the history")
	return cmd
}

type reboot struct {
	*session
	want   slots.Record
	held   bool // the machine already has a slot
	logind bus.Logind
}

// prepare checks whether the machine can get a slot, and changes nothing.
func (r *reboot) prepare(ctx context.Context, reason string) error {
	r.want = slots.Record{TakenBy: slots.TakenByAgent, Since: time.Now().UTC(), Reason: "locksmithctl reboot by " + operator()}
	if reason != "" {
		r.want.Reason += ": " + reason
	}
	if err := r.thisMachine(&r.want); err != nil {
		return err
	}
	r.want.Zone, r.want.Stage = r.agent.Machine.Zone, r.agent.Machine.Stage
	if err := copyAgentStatus(ctx, r.group, &r.want); err != nil {
		return err
	}
	slot, err := r.group.Find(ctx, r.want.ID)
	if errors.Is(err, slots.ErrNotHeld) && r.dryRun {
		_, err = r.group.Acquire(ctx, r.want) // it writes nothing
		return err
	}
	if err != nil {
		return slots.UnlessEnded(err)
	}
	r.held = true
	switch has := &slot.Record; {
	case has.Hostname != "" && !has.IsOf(r.want.Hostname, append(agent.Boots(r.stateDir), r.want.BootID)...): // the machine was cloned with its id
		return &failure{text: fmt.Sprintf("Error locking: %s has the same machine id and holds a slot.", line.Printable(has.Hostname)),
			hint: "Each machine needs its own id: see machine-id(5). If it is this machine, run: " + r.unlockCommand()}
	case has.Phase == slots.Back, has.Phase == slots.Verifying: // the agent may release the slot at any moment
		return &failure{text: "Error rebooting: this machine has rebooted and is not healthy yet.",
			hint: "It still has its slot. To reboot it again, run 'systemctl reboot'; locksmithd releases the slot when the machine is healthy."}
	}
	return nil
}

// copyAgentStatus copies the location of the machine from the status of its agent, if the agent is
// alive: the limits of zones and of the store's members depend on it. It also copies the host
// name and the boot id, by which the agent recognizes its slot. After a soft reboot, the
// agent's boot id has a suffix.
func copyAgentStatus(ctx context.Context, g *slots.Group, r *slots.Record) error {
	a, alive, err := g.StatusOf(ctx, r.ID)
	isClone := r.BootID != "" && a.BootID != "" && !strings.HasPrefix(a.BootID, r.BootID)
	if alive && err == nil && !isClone {
		r.Hostname = cmp.Or(a.Hostname, r.Hostname)
		r.Zone, r.Stage, r.Priority, r.Member = a.Zone, a.Stage, a.Priority, a.Member
		if r.BootID != "" {
			r.BootID = cmp.Or(a.BootID, r.BootID)
		}
	}
	return err
}

func (r *reboot) run(ctx context.Context) error {
	held, err := r.logind.Inhibitors(ctx) // before systemd 257 logind does not check them for root
	if err != nil {
		return r.explain("rebooting", err)
	}
	if len(held) > 0 {
		return &failure{text: fmt.Sprintf("Error rebooting: %s blocks it: %s", line.Printable(held[0].Who), line.Printable(held[0].Why))}
	}
	if err := r.checkQuorum(ctx); err != nil {
		return err
	}
	if r.dryRun {
		return r.say(r.want, "Would take a slot for %s and reboot it, without the hooks before a reboot.\n", r.want.ID)
	}
	short, cancel := context.WithTimeout(ctx, r.client.Timeout)
	defer cancel()
	slot, err := r.group.Acquire(short, r.want)
	if err != nil {
		return err
	}
	if err := slot.SetPhase(short, slots.Rebooting, r.want.BootID, r.want.Reason); err != nil {
		return r.releaseUnused(ctx, slot, err)
	}
	fmt.Fprintln(r.cmd.ErrOrStderr(), "The hooks before a reboot do not run.")
	if err := agent.RememberBoot(r.stateDir, r.want.BootID); err != nil && !errors.Is(err, fs.ErrPermission) { // the host name usually suffices
		fmt.Fprintf(r.cmd.ErrOrStderr(), "Warning: after a change of its name, the machine will not recognize its slot: %v\n", err)
	}
	err = r.logind.Reboot(ctx, bus.RebootTimeout, false)
	if errors.Is(err, bus.ErrUncertain) {
		return &failure{text: "Error rebooting: " + err.Error(),
			hint: "The machine may still shut down, so it keeps its slot. If it stays up, run: " + r.unlockCommand()}
	}
	if err != nil {
		return r.explain("rebooting", r.releaseUnused(ctx, slot, err))
	}
	return r.say(map[string]any{"id": r.want.ID, "fence": slot.Fence()}, "")
}

// checkQuorum refuses if the store needs this machine's member now, unless the agent would not ask either.
func (r *reboot) checkQuorum(ctx context.Context) error {
	if r.agent.Source == control.FromDefaults || !r.agent.Quorum {
		return nil
	}
	guard := quorum.Guard{Store: r.store, Prefix: r.prefix(), Machine: r.want, Setting: r.agent.Machine.StoreMember}
	why := guard.Check(ctx)
	if len(why) == 0 {
		return nil
	}
	return &failure{text: "Error rebooting: " + line.Printable(why.String()),
		hint: "Repair the store first, or this machine's connection to its members. To reboot anyway, run: systemctl reboot"}
}

// releaseUnused releases the slot that was taken for a reboot that did not happen, even if the
// command was interrupted. A slot that the machine had before is kept. releaseUnused returns
// why.
func (r *reboot) releaseUnused(ctx context.Context, slot *slots.Slot, why error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.client.Timeout)
	defer cancel()
	err := slot.SetPhase(ctx, slots.Held, r.want.BootID, "no reboot: "+why.Error())
	if (err == nil || coordv1.LacksSpace(err)) && !r.held {
		err = slot.Release(ctx)
	}
	if err != nil && !errors.Is(err, slots.ErrNotHeld) && !errors.Is(err, slots.ErrPhase) {
		return &failure{text: "Error rebooting: " + why.Error(), hint: "The slot was not released: " + err.Error() + "\nRun: " + r.unlockCommand()}
	}
	return why
}

func newSendNeedRebootCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:   "send-need-reboot",
		Short: "Request a reboot from the agent of this machine",
		Long: `send-need-reboot sends update_engine's signal that an update needs a reboot. locksmithd receives it if
triggers.update_engine is true, and remembers it until it ends. The command does not know whether an
agent received the signal. It needs root.`,
		Example: `  locksmithctl send-need-reboot`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if s.dryRun {
				return s.say(map[string]bool{"sent": false}, "Would request a reboot.\n")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), s.client.Timeout)
			defer cancel()
			if err := host.SendNeedReboot(ctx); err != nil {
				return &failure{text: "Error sending need-reboot: " + err.Error()}
			}
			return s.say(map[string]bool{"sent": true}, "")
		},
	}
}
