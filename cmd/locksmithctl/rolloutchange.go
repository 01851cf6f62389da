package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/input"
)

func rolloutPauseCommand(f *pflag.FlagSet) command {
	var reason string
	addReason(f, &reason, "reason, shown in the status")
	return command{
		Use:   "pause [ID]",
		Short: "Let no further machine of a rollout begin",
		Long: `pause stops a rollout until 'rollout resume'. A machine that drains undoes that; one that is down comes back.
The machines of a reboot rollout do not reboot for their own updates either. If the rollout expires meanwhile, that
lasts until 'rollout cancel'. pause names what reboots anyway. To stop all reboots of a group, use 'locksmithctl pause'.

If the rollout is paused already, pause warns of it and keeps that reason after yours. Only 'rollout resume --force' ends both.`,
		Example: `  locksmithctl rollout pause --reason 'the error rate is rising'`,
		Doing:   "pausing the rollout",
		Args:    cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(r.arg(0))
			if err != nil {
				return result{}, err
			}
			paused, err := r.actions().PauseRollout(r.Ctx, record.ID, reason)
			if err != nil {
				return result{}, err
			}

			r.warnOfEach(paused.Warnings)
			return r.did(paused, "Would pause", "Paused", rolloutName(record)+"."), nil
		},
	}
}

func rolloutResumeCommand(f *pflag.FlagSet) command {
	force := addForce(f, resumeForceUsage)
	return command{
		Use:   "resume [ID]",
		Short: "End the pause of a rollout",
		Long: `resume ends 'rollout pause'. A pause of the group, as by the circuit breaker, ends with 'locksmithctl resume'.

If a second pause has joined the first, resume shows both reasons and changes nothing. --force ends both.`,
		Example: `  locksmithctl rollout resume`,
		Doing:   "resuming the rollout",
		Args:    cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(r.arg(0))
			if err != nil {
				return result{}, err
			}
			if record.Paused == nil {
				const notPaused = "Rollout %s of group %s is not paused. A pause of the group ends with: locksmithctl resume --group %[2]s\n"
				return say(record, notPaused, record.ID, input.ShellWord(record.Group)), nil
			}

			actions := r.actions()
			actions.Seen.Since = &record.Paused.At
			resumed, err := actions.ResumeRollout(r.Ctx, record.ID, *force)
			if err != nil {
				return result{}, r.adviseOnJoinedPause(err)
			}

			r.noteEndedPause(record.Pause())
			return r.did(resumed, "Would resume", "Resumed", rolloutName(record)+"."), nil
		},
	}
}

func rolloutCancelCommand(f *pflag.FlagSet) command {
	var reason string
	addReason(f, &reason, "reason, shown in the status")
	return command{
		Use:   "cancel [ID]",
		Short: "End a rollout for good",
		Long: `cancel ends a rollout. A machine that drains undoes that. One that has asked for its reboot or restart
continues; cancel names those. Failed machines keep their slots. Machines with a request of their own, such as
/run/reboot-required, no longer wait for the rollout: --dry-run names them.`,
		Example: `  locksmithctl rollout cancel --reason 'the wrong kernel'`,
		Doing:   "cancelling the rollout",
		Args:    cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(r.arg(0))
			if err != nil {
				return result{}, err
			}
			canceled, err := r.actions().CancelRollout(r.Ctx, record.ID, reason)
			if err != nil {
				return result{}, err
			}

			r.warnOfEach(canceled.Warnings)
			return r.did(canceled, "Would cancel", "Cancelled", rolloutName(record)+"."), nil
		},
	}
}

func rolloutRetryCommand(f *pflag.FlagSet) command {
	var id string
	f.StringVar(&id, "id", "", "the rollout (default the one that is not over)")
	return command{
		Use:   "retry [HOST...]",
		Short: "Let failed machines try again",
		Long: `retry lets machines that have failed act once more; without a host, all of them. It also takes back a
machine that was skipped. A failed drain or restart is repeated only after retry. A machine that is not healthy
after its reboot is done as soon as it recovers; to reboot it again, 'unlock' it first.

In an update, a retried machine records the versions that its repositories have now. If it is of the first
stage, so do all machines that have yet to update. If the update has expired, no machine acts: the retry only lets
'rollout start --unless-failed' begin the next one.`,
		Example: `  locksmithctl rollout retry web-3`,
		Doing:   "retrying",
		Suggest: anyMachine,
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(id)
			if err != nil {
				return result{}, err
			}
			change, err := r.actions().Retry(r.Ctx, record, r.Args)
			if err != nil {
				return result{}, err
			}

			r.remark(change.Remarks)
			return r.did(change, "Would retry", "Retrying", render.Few(change.Machines)+" in "+rolloutName(record)+"."), nil
		},
	}
}

func rolloutSkipCommand(f *pflag.FlagSet) command {
	var id, reason string
	f.StringVar(&id, "id", "", "the rollout (default the one that is not over)")
	addReason(f, &reason, "reason, shown in the status")
	return command{
		Use:   "skip HOST...",
		Short: "Continue without some machines",
		Long: `skip takes machines out of a rollout, so that it does not wait for them. 'rollout retry HOST' takes one back.
A machine keeps its slot: 'unlock' frees that, and lets one more machine go down. Later stages still wait for a
canary that is unhealthy after its reboot, and for one that has not come back until you 'forget' it.`,
		Example: `  locksmithctl rollout skip web-3 --reason 'its disk is broken'`,
		Doing:   "skipping",
		Suggest: anyMachine,
		Args:    cobra.MinimumNArgs(1),
		Ask: func(r request) (result, error) {
			record, err := r.chooseRollout(id)
			if err != nil {
				return result{}, err
			}
			change, err := r.actions().Skip(r.Ctx, record, r.Args, reason)
			if err != nil {
				return result{}, err
			}

			r.remark(change.Remarks)
			return r.did(change, "Would skip", "Skipped", render.Few(change.Machines)+" in "+rolloutName(record)+"."), nil
		},
	}
}

// rolloutName names a rollout in a sentence.
func rolloutName(record *rollout.Rollout) string {
	return line.Printable("rollout " + record.ID + " of group " + record.Group)
}
