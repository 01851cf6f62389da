package main

import (
	"context"

	"github.com/spf13/cobra"
)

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
		r, err := s.chooseRollout(ctx, args...)
		if err != nil {
			return err
		}
		return s.print(r.Pause(ctx, reason))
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
		return s.print(r.Resume(ctx))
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
		r, err := s.chooseRollout(ctx, args...)
		if err != nil {
			return err
		}
		return s.print(r.Cancel(ctx, reason))
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the status")
	return cmd
}

func newRolloutRetryCommand(s *session) *cobra.Command {
	var id string
	cmd := s.rolloutCommand(&cobra.Command{
		Use:   "retry [HOST...]",
		Short: "Let failed machines try again",
		Long: `retry lets machines that have failed act once more; without a host, all of them. It also takes back a
machine that was skipped. A failed drain or restart is repeated only after retry. A machine that is not healthy
after its reboot is done as soon as it recovers; to reboot it again, 'unlock' it first.

In an update, a retried machine records the versions that its repositories have now. If it is of the first
stage, so do all machines that have yet to update. If the update has expired, no machine acts: the retry only lets
'rollout start --unless-failed' begin the next one.`,
		Example:           `  locksmithctl rollout retry web-3`,
		ValidArgsFunction: s.completeMachines(anyMachine),
	}, "retrying", func(ctx context.Context, args []string) error {
		r, err := s.chooseRollout(ctx, id)
		if err != nil {
			return err
		}
		return s.print(r.Retry(ctx, args))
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
		ValidArgsFunction: s.completeMachines(anyMachine),
	}, "skipping", func(ctx context.Context, args []string) error {
		r, err := s.chooseRollout(ctx, id)
		if err != nil {
			return err
		}
		return s.print(r.Skip(ctx, args, reason))
	})
	cmd.Flags().StringVar(&id, "id", "", "the rollout (default the one that is not over)")
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the status")
	return cmd
}
