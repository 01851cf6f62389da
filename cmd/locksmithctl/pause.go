package main

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/slots"
)

func pauseCommand(f *pflag.FlagSet) command {
	var reason string
	var cluster bool
	addReason(f, &reason, "reason, shown to waiting machines")
	f.BoolVar(&cluster, "cluster", false, "pause all groups")
	return command{
		Use:   "pause --reason WHY",
		Short: "Stop the reboots of a group, or of all, until resume",
		Long: `pause stops granting slots, also for restarts on the group's machines. An agent that holds a slot and
has not yet asked logind undrains its machine and releases the slot. All waiting machines show the reason.
Other holders continue, and so do other groups unless you give --cluster; pause names both.

Without --group, if the group has no machines and other groups continue, pause pauses it but exits with 1.
If there is a pause already, pause warns of it and keeps its reason after yours. Only 'resume --force' ends both.`,
		Example: `  locksmithctl pause --reason 'the new kernel does not boot'
  locksmithctl pause --cluster --reason 'network maintenance'`,
		Doing: "pausing",
		Needs: needsOperatorIf(func() bool { return cluster }),
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			if reason == "" {
				return result{}, &failure{text: "--reason is required, such as --reason 'the new kernel does not boot'."}
			}
			paused, err := r.actions().Pause(r.Ctx, cluster, reason)
			if unused, ok := errors.AsType[*operator.UnusedGroupError](err); ok {
				return result{}, r.adviseOnUnusedGroup(unused)
			}
			if err != nil {
				return result{}, err
			}

			r.warnOfEach(paused.Warnings)
			return r.did(paused, "Would pause", "Paused", r.scopeName()+"."), nil
		},
	}
}

// adviseOnUnusedGroup says how to pause the machines that the operator has probably meant.
func (r request) adviseOnUnusedGroup(unused *operator.UnusedGroupError) error {
	hint := "To pause one of them, run: " + r.commandFor(unused.Others[0]) +
		"\nTo pause all groups, run: " + line.Printable("locksmithctl "+r.commandLine()+" --cluster")
	if r.dryRun {
		return &action.Error{Text: "this dry run has changed nothing; otherwise " + line.Printable(unused.Error()), Hint: hint}
	}
	return &action.Error{Text: line.Printable(unused.Error()), Hint: hint + "\nTo undo this pause, run: " + r.otherCommand("resume")}
}

const resumeForceUsage = "end a pause that has joined another, and so end both"

// adviseOnJoinedPause says how to end a joined pause. It returns other errors unchanged.
func (r request) adviseOnJoinedPause(err error) error {
	if !errors.Is(err, operator.ErrJoinedPause) {
		return err
	}
	return &action.Error{Text: line.Printable(err.Error()), Hint: "If none of these reasons applies any more, repeat the command with --force."}
}

func resumeCommand(f *pflag.FlagSet) command {
	var cluster bool
	f.BoolVar(&cluster, "cluster", false, "end the pause of the whole cluster; pauses of single groups remain")
	force := addForce(f, resumeForceUsage)
	return command{
		Use:   "resume",
		Short: "Allow reboots again",
		Long: `resume ends a pause, started by an operator or by the circuit breaker. It also resets the breaker's
count of failed returns. Machines that are not healthy after their reboot keep their slots: see
plan.

If a second pause has joined the first, resume shows both reasons and changes nothing. --force ends both.`,
		Example: `  locksmithctl resume
  locksmithctl resume --cluster`,
		Doing: "resuming",
		Needs: needsOperatorIf(func() bool { return cluster }),
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			was, err := r.actions().Resume(r.Ctx, cluster, *force)
			if err != nil {
				return result{}, r.adviseOnJoinedPause(err)
			}

			r.noteEndedPause(was.Pause)
			r.remark(was.Remarks)
			what := r.scopeName()
			if !was.HasEffect() {
				return say(was, "%s is not paused.\n", what), nil
			}
			if was.Pause == nil {
				what += ", which is not paused: this only resets its count of failed returns"
			}
			return r.did(was, "Would resume", "Resumed", what+"."), nil
		},
	}
}

// noteEndedPause names the pause that a command ends. Even one by the same user can be a colleague's, or include one. pause may be nil.
func (r request) noteEndedPause(pause *slots.Pause) {
	if pause != nil {
		r.note(line.Printable("It was paused " + pause.Origin()))
	}
}

// scopeName names what the command acts on, in a sentence.
func (s *session) scopeName() string {
	if s.isForCluster() {
		return "the cluster"
	}
	return "group " + s.group.Name()
}
