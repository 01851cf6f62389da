package agent

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const (
	readsStatus   = "an operator reads the status"
	pastesCommand = "an operator runs a printed command"
	retriesAll    = "an operator retries all that have failed"
)

// printedVerbs are the commands that the default seeds must come to.
var printedVerbs = []string{"unlock", "forget", "forget --force", "rollout retry", "rollout skip"}

func operatorInputs() []fleetInput {
	return []fleetInput{
		{readsStatus, 10, (*fleet).readStatus},
		{pastesCommand, 5, (*fleet).pasteCommand},
		{retriesAll, 3, (*fleet).retryAll},
	}
}

// readStatus collects the commands that 'coordctl status' prints, now or when nothing has changed for a while.
func (f *fleet) readStatus(*node) bool {
	for _, after := range []time.Duration{0, 2 * rollout.DefaultStuckAfter} {
		status, err := overview.Read(f.Context(), f.client, slots.DefaultPrefix, time.Now().Add(after))
		f.check(err)
		for _, finding := range status.Problems {
			for _, advice := range finding.Advice {
				if !slices.Contains(f.printed, advice.Command) {
					f.printed = append(f.printed, advice.Command)
				}
			}
		}
	}
	return true
}

// pasteCommand runs printed commands, however old they are, until one changes something. Those for "there" run on n.
func (f *fleet) pasteCommand(n *node) bool {
	for len(f.printed) > 0 {
		i := len(f.events) % len(f.printed)
		command := f.printed[i]
		f.printed = slices.Delete(f.printed, i, i+1)
		if f.runPrinted(command, n) {
			f.events = append(f.events, "$ "+command)
			return true
		}
	}
	return false
}

func (f *fleet) runPrinted(command string, there *node) bool {
	switch {
	case command == "systemctl restart locksmithd":
		return f.restartAgent(there)
	case strings.HasPrefix(command, "journalctl "), command == "locksmithd config", command == "locksmithd check":
		return false
	}
	flags := pflag.NewFlagSet(command, pflag.ContinueOnError)
	groupName, id := flags.String("group", f.group.Name(), ""), flags.String("id", "", "")
	force := flags.Bool("force", false, "")
	f.check(flags.Parse(strings.Fields(strings.TrimPrefix(command, "locksmithctl "))))
	group, err := slots.NewGroup(f.client, slots.DefaultPrefix, *groupName)
	f.check(err)
	words := flags.Args()
	verb, name := strings.Join(words[:max(1, len(words)-1)], " "), words[len(words)-1]
	if *force {
		verb += " --force"
	}
	switch verb {
	case "explain", "plan", "policy":
		return false
	case "resume":
		return f.resume(nil)
	case "unlock", "forget":
		err = f.override(verb, group, name)
	case "forget --force":
		err = f.giveUp(group, name)
	default:
		err = f.changeRollout(verb, *id, name)
	}
	if errors.Is(err, slots.ErrNotHeld) || errors.Is(err, slots.ErrNotMissing) || errors.Is(err, rollout.ErrConflict) || errors.Is(err, rollout.ErrNotFound) {
		return false
	}
	if _, isUnknown := errors.AsType[*plan.NameError](err); isUnknown {
		return false
	}
	f.check(err)
	f.seen.Store(verb, true)
	return true
}

func (f *fleet) node(name string) *node {
	return f.nodes[slices.IndexFunc(f.nodes, func(n *node) bool { return n.id == name })]
}

func (f *fleet) actionsOn(group *slots.Group) *operator.Actions {
	return &operator.Actions{Reports: report.NewReader(f.client, slots.DefaultPrefix), Group: group, By: "ann"}
}

// override runs a command by which an operator decides that a machine does not count.
func (f *fleet) override(verb string, group *slots.Group, name string) error {
	n := f.node(name)
	if verb == "forget" {
		if _, err := f.actionsOn(group).Forget(f.Context(), name, ""); err != nil {
			return err
		}
	} else {
		slot, err := plan.FindSlot(f.Context(), group, name)
		if err != nil {
			return err
		}
		f.check(slot.Unlock(f.Context(), "ann", "", time.Now()))
		f.noteUnlock(n)
	}
	n.isOverridden = true
	return nil
}

func (f *fleet) noteUnlock(n *node) {
	n.isUpdateUnlocked = true
	if f.badKernel { // that accepts the old one
		n.pending = false
	}
}

// giveUp runs 'forget --force', and finds out from the store what that has unlocked and skipped.
func (f *fleet) giveUp(group *slots.Group, name string) error {
	defer f.notifyFollowers()
	n := f.node(name)
	held, err := group.FindAll(f.Context(), name)
	f.check(err)
	result, err := f.actionsOn(group).GiveUp(f.Context(), name, "")
	if err != nil {
		return err
	}

	left, err := group.FindAll(f.Context(), name)
	f.check(err)
	if len(left) < len(held) {
		f.noteUnlock(n)
	}
	assignments, _, err := f.rollouts.AssignmentsOf(f.Context(), result.Machine)
	f.check(err)
	for _, a := range assignments {
		if a.Target.Skipped != nil {
			n.skippedIn = append(n.skippedIn, a.Rollout.ID)
		}
	}
	n.isOverridden = true
	return nil
}

func (f *fleet) changeRollout(verb, id, name string) error {
	defer f.notifyFollowers()
	if id == "" {
		id = name
	}
	r, err := f.rollouts.Find(f.Context(), id)
	if err != nil {
		return err
	}
	actions := f.actionsOn(f.group)
	switch verb {
	case "rollout retry":
		_, err = actions.Retry(f.Context(), r, []string{name})
	case "rollout skip":
		_, err = actions.Skip(f.Context(), r, []string{name}, "")
		if n := f.node(name); err == nil {
			n.skippedIn = append(n.skippedIn, id)
		}
	case "rollout cancel":
		_, err = actions.CancelRollout(f.Context(), id, "")
	case "rollout resume":
		_, err = f.rollouts.Resume(f.Context(), id, time.Now())
	default:
		f.Fatalf("the status prints %q, which the explorer cannot run", verb)
	}
	return err
}

func (f *fleet) retryAll(*node) (hasRetried bool) {
	for _, r := range f.activeRollouts() {
		_, err := f.actionsOn(f.group).Retry(f.Context(), r, nil) // it fails if no machine has
		hasRetried = hasRetried || err == nil
	}
	f.notifyFollowers()
	return hasRetried
}
