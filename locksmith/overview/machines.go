package overview

import (
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/internal/operator/report"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// OverdueAfter is for how long a machine may need a reboot.
const OverdueAfter = 14 * 24 * time.Hour

// triggerGrace is how long the triggers of a machine may take to give their first answer.
const triggerGrace = 5 * time.Minute

// addCluster adds what concerns all groups.
func (o *Overview) addCluster(fleet *slots.Snapshot) {
	o.addTerms("", fleet.Terms)
	for _, d := range fleet.Damaged {
		o.add(RecordDamaged, d.Group, d.Key, d.Why, report.DamageAdvice(d))
	}
	for _, warning := range plan.SharedMembersOf(fleet).Warnings() {
		o.add(MemberShared, "", "", warning, report.Advice{When: "on each of them", Command: "locksmithd config"})
	}
}

// addTerms adds what stops all reboots of a group or, with "", of the cluster.
func (o *Overview) addTerms(group string, terms slots.Terms) {
	if pause := terms.Standing.Pause; pause != nil {
		p := report.DiagnosePause(group, pause)
		o.add(RebootsPaused, group, "", p.Why, p.Advice...)
	}
	if limit := terms.Policy.Max; limit != nil && *limit == 0 {
		o.add(RebootsPaused, group, "", "the limit of machines that may be down is 0", report.LimitAdvice(group))
	}
}

func (o *Overview) addGroup(p *plan.Plan, stuckAfter time.Duration, now time.Time) {
	o.addTerms(p.Group, p.Terms)
	for _, warning := range p.HealthWarnings() {
		o.add(AgentsOutdated, p.Group, "", warning, report.Advice{When: "on each of them", Command: "locksmithd --version"})
	}
	before := o.Machines
	for i := range p.Machines {
		m := &p.Machines[i]
		if m.IsGuestOf(p.Group) {
			continue
		}
		o.Machines++
		switch {
		case m.Holder != nil:
			if o.Down++; o.Down == 1 || m.Holder.Since.Before(o.DownSince) {
				o.DownSince = m.Holder.Since
			}
		case m.IsAbsent():
			o.Absent++
		case m.Wanted != "":
			o.Waiting++
		}
		o.addMachine(p.Group, m, stuckAfter, now)
	}
	if o.Machines > before {
		o.Groups++
	}
}

// addMachine adds at most one finding, and another if that does not tell that the machine is unhealthy.
func (o *Overview) addMachine(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) {
	why, explain := strings.Join(m.Why, "; "), report.ExplainAdvice(group, m.Name())
	p := report.Diagnose(group, m, stuckAfter, now)
	isDiagnosed := m.Failed || (p != nil && m.Standing == plan.Settled)
	if m.IsBroken() && !report.IsRecovering(m) && !isDiagnosed {
		o.addBroken(MachineUnhealthy, group, m)
	}
	switch {
	case p != nil && p.Kind == report.KindMissing:
		o.add(MachineMissing, group, m.Name(), p.Why, append([]report.Advice{startAgent}, p.Advice...)...)
	case p != nil && p.Kind == report.KindFailed:
		o.add(MachineFailed, group, m.Name(), p.Why+outlook(m), p.Advice...)
	case m.Holder == nil && m.Reasons.Has(reason.Settings):
		o.add(SettingsInvalid, group, m.Name(), why, checkThere)
	case p != nil:
		advice := slices.DeleteFunc(p.Advice, func(a report.Advice) bool { return a == explain })
		o.add(MachineStuck, group, m.Name(), p.Why, slices.Insert(advice, 0, explain)...)
	case m.Standing == plan.Silent:
		o.add(MachineSilent, group, m.Name(), why, startAgent, report.ForgetAdvice(group, m.Name()))
	case m.Failed && !report.IsRecovering(m):
		o.addBroken(MachineFailed, group, m)
	case m.Undecided && now.Sub(m.Since) > triggerGrace:
		o.add(TriggerFails, group, m.Name(), why, checkThere)
	case m.Holder == nil && !m.WantedSince.IsZero() && now.Sub(m.WantedSince) > OverdueAfter:
		o.add(RebootOverdue, group, m.Name(), why, explain)
	}
}

func (o *Overview) addBroken(kind Kind, group string, m *plan.Machine) {
	why := strings.Join(m.Why, "; ") + "; " + report.UnhealthyEffect(m)
	o.add(kind, group, m.Name(), why, report.UnhealthyAdvice(group, m)...)
}

// outlook ends the cause of a failure. It says whether a repair is enough to free the machine's slot.
func outlook(m *plan.Machine) string {
	switch {
	case m.Holder == nil, m.Reasons.Has(reason.StayedUp): // that reason says it
		return ""
	case m.RecoversAlone():
		return ". It goes on when its checks pass"
	case plan.HasFailedUpdate(m.Holder), m.Reasons.Has(reason.OldRelease):
		return ". It keeps its slot even if its checks pass"
	case m.Holder.IsFailedRestart():
		return ". If the slot stays after a repair, run the restart there again"
	}
	return ""
}

var (
	startAgent = report.Advice{When: "there, if the machine runs", Command: "systemctl restart locksmithd"}
	checkThere = report.Advice{When: "there", Command: "locksmithd check"}
)
