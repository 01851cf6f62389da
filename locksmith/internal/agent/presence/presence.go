// Package presence keeps a machine's status and its position in the queue in the store. Both are tied to the lease of one
// session, so they vanish when the agent stops answering, and other machines then count this one as missing.
package presence

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/store/continuity"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// SessionTTLSeconds is how long after the last contact with the store an agent counts as alive
// and keeps its position in the queue.
const SessionTTLSeconds = 60

// Presence is the session of one agent in its group.
type Presence struct {
	*setup.Setup
	Waiter slots.Waiter // has the session, the status and the place in the queue
	Member string       // name of the store's member on this machine, "" if there is none

	ChecksGroupName bool   // see [slots.Group.CheckName]
	GroupNote       string // tells operators why the name of the group may be wrong

	acceptedGroup *slots.Group     // the group whose name has passed the check; nil: none yet
	reportedAt    time.Time        // when the store last confirmed the status
	polled        continuity.Stamp // identifies the machine's keys at the last poll; unknown if the agent has written them since
	memberAt      time.Time        // when the store last confirmed Member

	looksHealthy bool // the status in the store says that the machine is healthy
}

// Join prepares a session in the current group. foreign is [slots.Waiter.Foreign].
func (p *Presence) Join(foreign func(slots.Record) string) {
	p.Waiter.Unwatch()
	options := &recipes.SessionOptions{TTLSeconds: SessionTTLSeconds, Identity: p.Self.ID}
	p.Waiter = slots.Waiter{Group: p.Group, Foreign: foreign, Options: options}
}

// LeaveQueue removes the machine from the queue.
func (p *Presence) LeaveQueue(ctx context.Context) error {
	return p.InStore(ctx, func(ctx context.Context) error { return p.Waiter.Leave(ctx, p.Self) })
}

// Close ends the session, and with it the status.
func (p *Presence) Close() {
	if p.Waiter.Session != nil {
		p.Warn("cannot revoke the lease; it will expire", p.Waiter.Session.Close())
	}
}

// MemberPoll is how often the agent asks the store which member runs here. Operators who
// take a slot for this machine rely on the member in its status, and members come and go.
const MemberPoll = time.Minute

// FindMember updates Member before the machine takes a slot. It may take as long as the blocker quorum, which makes the same
// requests and resolves the same names.
func (p *Presence) FindMember(ctx context.Context, now time.Time) error {
	return p.findMember(ctx, now, max(setup.StoreTimeout, p.Settings.Blockers.Timeout))
}

// findMember updates Member. It does not use InStore, because with the setting machine.store_member it may not ask the store at
// all.
func (p *Presence) findMember(ctx context.Context, now time.Time, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	member, err := p.Machine.Member(ctx)
	if err == nil {
		p.Member, p.memberAt = member, now
	}
	return err
}

// IsEphemeral reports whether the setting machine.ephemeral applies. It does only on a machine that is known to run no member of
// the store.
func (p *Presence) IsEphemeral() bool {
	runsNoMember := p.Member == "" && !p.memberAt.IsZero()
	return p.Settings.Machine.Ephemeral && runsNoMember
}

// DoubtMember makes the next report find the member again.
func (p *Presence) DoubtMember() { p.memberAt = time.Time{} }

// ReportPoll is how often the agent compares a status that has not changed with the store, which may have been restored.
const ReportPoll = time.Minute

// NotePoll takes the stamp of the machine's keys from the agent's periodic poll of the store. A stamp changes whenever its keys do.
// If it is unchanged, Report need not compare the status with the store. Otherwise the next Report does.
func (p *Presence) NotePoll(keys continuity.Stamp, now time.Time) {
	p.reportedAt = time.Time{}
	if keys.Matches(p.polled) {
		p.reportedAt = now
	}
	p.polled = keys
}

// Report writes the status to the store, and with it the machine's entry in the list of its group. If the store cannot tell which
// member runs here, Report writes everything else and returns the error.
func (p *Presence) Report(ctx context.Context, s slots.Status, now time.Time) (err error) {
	// After an outage the status is urgent, so the member that is known will do until the next report.
	isCutOff := p.Group != nil && p.Group.IsCutOff()
	isUrgent := isCutOff && !p.memberAt.IsZero()
	if now.Sub(p.memberAt) >= MemberPoll && !isUrgent {
		err = p.findMember(ctx, now, setup.StoreTimeout)
	}
	s.Member, s.Ephemeral = p.Member, p.IsEphemeral()

	// An unhealthy machine compares each time, because a restore must not make it look healthy.
	isSame := p.Waiter.HasReported(s)
	mustCompare := s.Unhealthy || now.Sub(p.reportedAt).Abs() >= ReportPoll
	if isSame && !mustCompare {
		return err
	}

	reportErr := p.InStore(ctx, func(ctx context.Context) error { return p.Waiter.Report(ctx, s) })
	if !isSame || reportErr != nil {
		p.polled = continuity.Stamp{}
	}
	if reportErr == nil {
		p.looksHealthy = !s.Unhealthy
		p.reportedAt = now
	}
	return errors.Join(err, reportErr)
}

// ReportUnhealthy is Report for an unhealthy machine without a slot. That machine must not look healthy, even in a full store, so
// it may use the space that the store keeps in reserve. If that is used up too, the machine ends its session, which removes the old
// status.
func (p *Presence) ReportUnhealthy(ctx context.Context, s slots.Status, now time.Time) error {
	if !p.looksHealthy {
		return p.Report(ctx, s, now)
	}
	err := p.Report(coordv1.WithReserve(ctx), s, now)
	if coordv1.LacksSpace(err) {
		p.Close()
		p.looksHealthy = false
	}
	return err
}

// CheckGroupName keeps the agent from creating a group whose name is a mistake. It must pass before the agent writes its status
// or joins the queue.
//
// A group exists as soon as a machine names it. So a typo in the name would give the machine a group of its own, in which
// it may reboot at the same time as the machines that it was meant to take turns with.
func (p *Presence) CheckGroupName(ctx context.Context) error {
	if !p.ChecksGroupName || p.acceptedGroup == p.Group {
		return nil
	}
	return p.InStore(ctx, func(ctx context.Context) error {
		warning, err := p.Group.CheckName(ctx)
		if errors.Is(err, slots.ErrName) {
			p.acceptedGroup, p.GroupNote = nil, err.Error()
		}
		if err != nil {
			return err
		}

		p.acceptedGroup, p.GroupNote = p.Group, warning
		if warning != "" {
			p.Log.Warn(warning)
		}
		return nil
	})
}
