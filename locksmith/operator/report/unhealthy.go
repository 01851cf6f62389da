package report

import (
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// unhealthyEffect says what a machine that [plan.Machine.IsBroken] means for the others of its group.
func unhealthyEffect(m *plan.Machine) string {
	switch {
	case m.Forgotten:
		return "no other machine waits for it"
	case m.Down:
		return "it counts as down, so other machines may wait for it"
	}
	return "it does not count as down, so another machine may go down beside it"
}

// unhealthyAdvice returns what helps with such a machine.
func unhealthyAdvice(group string, m *plan.Machine) []Advice {
	advice := lookAdvice(group, m.Name())
	switch {
	case m.Forgotten:
		return advice
	case m.Down:
		return append(advice, Advice{"to let others go down", m.ForgetCommand(group)})
	}
	return append(advice, Advice{"to make others wait", "locksmithctl --group " + input.ShellWord(group) + " policy --count-missing"})
}

// diagnoseHealth finds a machine without a slot whose checks have been failing for too long.
func diagnoseHealth(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	limit := later(m.Since, m.UnhealthySince).Add(stuckAfter)
	if !m.Unhealthy || m.Forgotten || isRecovering(m) || !now.After(limit) {
		return nil
	}
	effect := "any later stage waits until it has recovered and soaked again"
	if m.Down {
		effect = unhealthyEffect(m)
	}
	p := &Problem{
		Code: MachineStuck, Kind: KindStuck, ID: m.ID, Hostname: m.Hostname,
		Since: limit, Step: "soak", Advice: unhealthyAdvice(group, m),
	}
	p.Because(reason.Unhealthy, "it has been unhealthy for more than "+human.Duration(stuckAfter)+", and "+effect, m.Reasons...)
	return p
}

// diagnoseUnhealthy is diagnoseDown for a machine without a slot whose agent is alive. seen is nil if it is of another group.
func (j *judge) diagnoseUnhealthy(seen *plan.Machine) *Problem {
	if seen == nil || isRecovering(seen) {
		return nil
	}
	m := j.pending.Get(seen.Identity())
	if m != nil && m.Stage == j.stage && !m.Stuck && m.State != rollout.Failed { // it goes first, and that may repair it
		return nil
	}
	if !seen.Failed && (m == nil || m.State != rollout.Failed) {
		return diagnoseHealth(j.Group, seen, j.stuckAfter, j.Now)
	}
	p := &Problem{Kind: KindStuck, ID: seen.ID, Hostname: seen.Hostname, Since: seen.Since, Advice: unhealthyAdvice(j.Group, seen)}
	p.Because(reason.Unhealthy, unhealthyEffect(seen), seen.Reasons...)
	return p
}

// doubtUnhealthy notes the unhealthy machines that count as down. Nobody can tell when they recover.
func (j *judge) doubtUnhealthy() {
	for i := range j.plan.Machines {
		if m := &j.plan.Machines[i]; m.IsBroken() && m.Down {
			j.Unhealthy = append(j.Unhealthy, m.Name())
			j.doubtEnd(m.Name())
		}
	}
}
