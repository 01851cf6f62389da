package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// This file has the machines of a plan that hold a slot, and says what the record of a slot tells about its holder.
// The builder of build.go collects them. In a record, TakenBy is the kind of program that took the slot, and Failed says why the
// holder has failed. StayedUp says that it has undone its drain and not rebooted, and Updated that it has begun an update.

// addHolder adds a machine with a slot of the group. For a restart, home is the group of the machine; otherwise it is nil.
func (b *builder) addHolder(r slots.Record, home *slots.GroupView) {
	m := holder(r, b.takeStatus(&r.Request))
	if why := interruption(home, &r); why != "" {
		m.Why, m.Reasons = nil, nil
		m.because(reason.New(reason.ActionFailed, why))
	}
	b.add(m)
}

// addDefaultLock adds a machine of the group that is locked with a slot of the default group.
func (b *builder) addDefaultLock(r slots.Record) {
	why := reason.New(reason.Busy, "its lock in group "+r.Group+" counts here too; "+r.HowToRelease())
	if m := b.holding(&r.Request); m != nil {
		m.because(why)
		return
	}

	m := holder(r, b.takeStatus(&r.Request))
	m.because(why)
	b.add(m)
}

// addRestart adds a machine of the group that restarts a unit with a slot of another group.
func (b *builder) addRestart(r slots.Record) {
	why := reason.New(reason.Busy, r.Reason+", with a slot of group "+r.Group)
	if r.Failed != "" {
		why = reason.New(reason.ActionFailed, "the "+r.Reason+" has failed: "+r.Failed+"; "+r.HowToRelease())
	} else if broken := interruption(b.group, &r); broken != "" {
		why = reason.New(reason.ActionFailed, broken)
	}
	if m := b.holding(&r.Request); m != nil {
		m.because(why)
		m.note(r.Note)
		return
	}

	m := withSlot(&r)
	m.because(why)
	m.note(r.Note)
	if a := b.takeStatus(&r.Request); a != nil {
		m.Stage, m.Priority, m.State, m.Wanted = a.Stage, a.Priority, a.State, a.Wanted
		m.noteOfAgent(a.Notes)
	}
	b.add(m)
}

// interruption says why the restart with the slot r seems to have been interrupted, and what to do. It looks in home, the group of
// the machine, for a new boot or an agent that does not respond. It returns "" if it finds neither.
func interruption(home *slots.GroupView, r *slots.Record) string {
	if home == nil || r.Failed != "" {
		return ""
	}

	remedy := ": run the restart there again or, " + r.HowToRelease()
	for _, a := range home.Agents {
		if !a.Identity().Is(r.Identity()) {
			continue
		}

		// Compare by prefix, because an agent appends its count of soft reboots to the boot id. Compare the times too, because a
		// status that is older than the slot's phase may be left from the boot before the restart.
		isOtherBoot := a.BootID != "" && !strings.HasPrefix(a.BootID, r.BootID)
		if isOtherBoot && a.Since.After(r.PhaseSince) {
			return "a new boot has interrupted the " + r.Reason + remedy
		}
		return ""
	}

	if slices.ContainsFunc(home.Machines, func(m slots.Machine) bool { return m.Identity().Is(r.Identity()) }) {
		return "its agent does not respond, so the " + r.Reason + " may never end" + remedy
	}
	return ""
}

func withSlot(r *slots.Record) Machine {
	m := asking(&r.Request, Holds)
	m.Phase, m.Since, m.Holder, m.Down = r.Phase, r.PhaseSince, r, true
	return m
}

// holder returns the machine that has a slot. a is nil if it has no agent.
func holder(r slots.Record, a *slots.Status) Machine {
	m := withSlot(&r)
	m.Wanted = r.Reason
	m.because(slotReasons(&r)...)

	if a != nil {
		if !m.Identity().Is(a.Identity()) { // it was renamed
			m.Hostname = a.Hostname
		}
		m.State = a.State
		m.because(a.Reasons...)
		m.noteOfAgent(a.Notes)
	} else if r.TakenBy == slots.TakenByAgent {
		m.because(noAgent())
	}
	m.note(r.Note)
	return m
}

// IsUndone reports whether the holder of a slot has given up its reboot, and keeps the slot until its checks pass.
func IsUndone(r *slots.Record) bool { return r.StayedUp && r.Phase == slots.Verifying }

// HasFailed reports whether the holder of a slot has failed, and has not begun another drain since.
func HasFailed(r *slots.Record) bool {
	triesAgain := r.StayedUp && !IsUndone(r)
	return r.Failed != "" && !triesAgain
}

// HasFailedUpdate reports whether the holder of a slot has failed after an update. No health check ends that.
func HasFailedUpdate(r *slots.Record) bool { return r.Updated && r.Failed != "" }

// RecoversAlone reports whether a machine that has failed needs no command after its repair: it goes on when its checks pass.
func (m *Machine) RecoversAlone() bool {
	switch r := m.Holder; {
	case r == nil, m.State == "", m.Reasons.Has(reason.UpdateFailed, reason.OldRelease):
		return false
	case r.Rechecking: // a restart has failed, and the agent releases the slot when the checks pass
		return true
	default:
		return r.TakenBy == slots.TakenByAgent && !HasFailedUpdate(r)
	}
}

// StayedUp returns the reason to show for a holder that has given up its reboot: see [IsUndone].
func StayedUp() reason.Reason {
	return reason.New(reason.StayedUp, "it has not rebooted, and keeps its slot until its health checks pass")
}

// IsDelayed reports whether the holder of a slot is a FleetLock client that has asked again instead of rebooting.
func IsDelayed(r *slots.Record) bool {
	return r.TakenBy == slots.TakenByFleetLock && r.PhaseSince.Sub(r.Since) >= time.Minute
}

// slotReasons returns what the record of a slot tells.
func slotReasons(r *slots.Record) (all reason.List) {
	if IsUndone(r) && !HasFailedUpdate(r) {
		all = append(all, StayedUp())
	}
	if r.Failed != "" {
		all = append(all, reason.New(reason.Unhealthy, Failure(r)))
	}
	if IsDelayed(r) && r.Refused.Code == "" { // the note of the slot explains a refusal
		since := human.Time(r.Since.UTC())
		all = append(all, reason.New(reason.Other, "it has been allowed to reboot again, and has had its slot since "+since))
	}
	return all
}

// Failure returns the sentence for the failure in a slot. An agent's own text says what has failed and when, so Failure adds only
// what that text lacks.
func Failure(r *slots.Record) string {
	switch {
	case IsUndone(r):
		return r.Failed
	case r.StayedUp:
		return "it tries again after this failure: " + r.Failed
	case r.TakenBy == slots.TakenByRestart:
		return "its " + cmp.Or(r.Reason, "restart") + " has failed: " + r.Failed
	case r.Updated:
		return r.Failed
	case r.Phase == slots.Held, r.Phase == slots.Draining: // an agent of an earlier release could fail here in undoing its drain
		return "it has not rebooted, but " + r.Failed
	}
	return r.Failed
}
