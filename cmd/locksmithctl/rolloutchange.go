package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/cmd/internal/locksmith/report"
	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/line"
)

func decision(reason string) rollout.Decision {
	return rollout.Decision{By: operator(), Reason: reason, At: time.Now().UTC()}
}

func newRolloutPauseCommand(s *session) *cobra.Command {
	var reason string
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "pause [ID]",
		Short: "Let no further machine of a rollout begin",
		Long: `pause stops a rollout until 'rollout resume'. A machine that drains undoes that; one that is down comes back.
The machines of a reboot rollout do not reboot for their own updates either. If the rollout expires meanwhile, that
lasts until 'rollout cancel'. pause names what reboots anyway. To stop all reboots of a group, use 'locksmithctl pause'.`,
		Example: `  locksmithctl rollout pause --reason 'the error rate is rising'`,
		Args:    cobra.MaximumNArgs(1),
	}, "pausing the rollout", func(ctx context.Context, args []string) error {
		return s.stopRollout(ctx, args, "Would pause", "Paused", func(id string) (*report.Stopped, error) {
			return s.reports().Pause(ctx, id, decision(reason))
		})
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the status")
	return cmd
}

func newRolloutResumeCommand(s *session) *cobra.Command {
	return s.rolloutCommand(&cobra.Command{
		Use:     "resume [ID]",
		Short:   "End the pause of a rollout",
		Long:    `resume ends 'rollout pause'. A pause of the group, as by the circuit breaker, ends with 'locksmithctl resume'.`,
		Example: `  locksmithctl rollout resume`,
		Args:    cobra.MaximumNArgs(1),
	}, "resuming the rollout", func(ctx context.Context, args []string) error {
		r, err := s.chooseRollout(ctx, args...)
		if err != nil {
			return err
		}
		if r.Paused == nil {
			return s.say(r, "Rollout %s of group %s is not paused. A pause of the group ends with: locksmithctl resume --group '%[2]s'\n", r.ID, line.Printable(r.Group))
		}
		if r, err = s.reports().Store().Resume(ctx, r.ID, time.Now()); err != nil {
			return err
		}
		return s.did(nil, r, "Would resume"+ofRollout(r), "Resumed"+ofRollout(r))
	})
}

func newRolloutCancelCommand(s *session) *cobra.Command {
	var reason string
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "cancel [ID]",
		Short: "End a rollout for good",
		Long: `cancel ends a rollout. A machine that drains undoes that. One that has asked for its reboot or restart
goes on; cancel names those. Failed machines keep their slots. Machines with a request of their own, such as
/run/reboot-required, no longer wait for the rollout: --dry-run names them.`,
		Example: `  locksmithctl rollout cancel --reason 'the wrong kernel'`,
		Args:    cobra.MaximumNArgs(1),
	}, "canceling the rollout", func(ctx context.Context, args []string) error {
		return s.stopRollout(ctx, args, "Would cancel", "Canceled", func(id string) (*report.Stopped, error) {
			return s.reports().Cancel(ctx, id, decision(reason))
		})
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the status")
	return cmd
}

// stopRollout pauses or cancels a rollout, and says what that does not stop.
func (s *session) stopRollout(ctx context.Context, args []string, would, done string, stop func(id string) (*report.Stopped, error)) error {
	r, err := s.chooseRollout(ctx, args...)
	if err != nil {
		return err
	}
	stopped, err := stop(r.ID)
	if err != nil {
		return err
	}
	s.warnOfEach(stopped.Warnings)
	s.warnOfSlots(stopped.Slots)
	return s.did(nil, stopped, would+ofRollout(r), done+ofRollout(r))
}

// ofRollout returns the end of the line that tells of a change.
func ofRollout(r *rollout.Rollout) string {
	return line.Printable(fmt.Sprintf(" rollout %s of group %s.", r.ID, r.Group)) + "\n"
}

func (s *session) warnOfEach(warnings []string) {
	for _, warning := range warnings {
		s.warn("%s", line.Printable(warning))
	}
}

func newRolloutRetryCommand(s *session) *cobra.Command {
	var id string
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "retry [HOST...]",
		Short: "Let failed machines try again",
		Long: `retry lets machines that have failed act once more; without a host, all of them. It also takes back a
machine that was skipped. A failed drain or restart is repeated only after retry. A machine that is not healthy
after its reboot is done as soon as it recovers; to reboot it again, 'unlock' it first.`,
		Example:           `  locksmithctl rollout retry web-3`,
		ValidArgsFunction: s.completeMachines(func(*plan.Machine) bool { return true }),
	}, "retrying", func(ctx context.Context, args []string) error {
		return s.changeMachines(ctx, id, "Would retry", "Retrying", func(r *rollout.Rollout) (*report.Change, error) {
			return s.reports().Retry(ctx, r, args)
		})
	})
	cmd.Flags().StringVar(&id, "id", "", "the rollout (default the one that is not over)")
	return cmd
}

func newRolloutSkipCommand(s *session) *cobra.Command {
	var id, reason string
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "skip HOST...",
		Short: "Go on without some machines",
		Long: `skip takes machines out of a rollout, so that it does not wait for them. 'rollout retry HOST' takes one back.
A machine keeps its slot: 'unlock' frees that, and lets one more machine go down. Later stages still wait for a
canary that is unhealthy after its reboot, and for one that has not come back until you 'forget' it.`,
		Example:           `  locksmithctl rollout skip web-3 --reason 'its disk is broken'`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: s.completeMachines(func(*plan.Machine) bool { return true }),
	}, "skipping", func(ctx context.Context, args []string) error {
		return s.changeMachines(ctx, id, "Would skip", "Skipped", func(r *rollout.Rollout) (*report.Change, error) {
			return s.reports().Skip(ctx, r, args, decision(reason))
		})
	})
	cmd.Flags().StringVar(&id, "id", "", "the rollout (default the one that is not over)")
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the status")
	return cmd
}

// changeMachines changes some machines of a rollout, and says so.
func (s *session) changeMachines(ctx context.Context, id, would, done string, change func(*rollout.Rollout) (*report.Change, error)) error {
	r, err := s.chooseRollout(ctx, id)
	if err != nil {
		return err
	}
	changed, err := change(r)
	if err != nil {
		return err
	}
	s.warnOfSlots(changed.Slots)
	s.warnOfEach(changed.Warnings)
	if s.dryRun {
		done = would
	}
	return s.show(changed, func(w io.Writer) { printChange(w, done, changed) })
}

func (s *session) warnOfSlots(all []report.KeptSlot) {
	for _, kept := range all {
		s.warn("%s", line.Printable(kept.Machine+" keeps its slot. To free it, run: "+kept.Command))
	}
}

func printChange(w io.Writer, done string, c *report.Change) {
	fmt.Fprintf(w, "%s %s in rollout %s of group %s.\n", done, few(c.Machines), c.ID, line.Printable(c.Group))
}
