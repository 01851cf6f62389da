package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// An ephemeral machine comes and goes, so the monitor forgets it as soon as it is missing. But if it vanishes right after the agent has
// rebooted or updated it, that may have killed it, and the other machines must not follow. So the machine is on probation for a while,
// and its entry in the list says so. Only its own agent ends the probation. That proves that the machine was alive then, and needs no
// comparison with the clock of the monitor.

// WhyNotEphemeral says that the setting machine.ephemeral is refused on the machine of a member.
func WhyNotEphemeral(member string) reason.Reason {
	return reason.New(reason.Settings, "machine.ephemeral is refused, because this machine runs member "+member+" of the store: remove the setting")
}

// startEphemeral puts an ephemeral machine into service without checking its boot, and reports whether it has. Such a check could take a
// slot or fail, and either would stop the group once the machine is switched off again. It is for a machine that has no slot and is not
// drained. On probation, the machine starts like any other.
func (a *Agent) startEphemeral(ctx context.Context, now time.Time) (isIdle bool, err error) {
	if !a.Settings.Machine.Ephemeral || a.journal.Probation.IsOn {
		return false, nil
	}
	if err := a.presence.FindMember(ctx, now); err != nil || !a.presence.IsEphemeral() {
		return false, err
	}

	if a.bootCheck.IsUnchecked() {
		a.bootCheck.End()
	}
	if a.journal.Upgrade.IsDone(a.BootID) {
		a.journal.SetUpgrade(journal.Upgrade{})
	}
	a.transition(Idle, now)
	return true, nil
}

// isOnProbation reports whether an ephemeral machine must not be forgotten. An agent that is starting does not know that yet.
func (a *Agent) isOnProbation() bool {
	return a.Settings.Machine.Ephemeral && (a.state == Starting || a.journal.Probation.IsOn)
}

// trackProbation begins and ends the probation, after each step.
func (a *Agent) trackProbation(now time.Time) {
	p := a.journal.Probation
	switch {
	case !a.Settings.Machine.Ephemeral:
		p = journal.Probation{}
	case a.journal.IsDrained():
		p = journal.Probation{IsOn: true}
	case !p.IsOn:
	case p.BootID != a.BootID, p.Back.After(now): // it has just returned or has crashed since, or the clock was set back
		p.Back, p.BootID = now.UTC(), a.BootID
	case a.canary.KnowsSoak() && now.Sub(p.Back) >= slots.Probation(a.canary.Soak):
		p = journal.Probation{}
	}
	a.journal.SetProbation(p)
}
