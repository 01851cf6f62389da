package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// memberPoll is how often the agent asks the store which member runs here. Operators who
// take a slot for this machine rely on the member in its status, and members come and go.
const memberPoll = time.Minute

// findMember does not use inStore: with machine.store_member it may ask nobody.
func (a *Agent) findMember(ctx context.Context, now time.Time, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	member, err := a.Machine.Member(ctx)
	if err == nil {
		a.member, a.memberAt = member, now
	}
	return err
}

// checkScheduledShutdown notices when another program has scheduled a shutdown, which needs no slot.
func (a *Agent) checkScheduledShutdown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	note, err := a.Machine.OtherShutdown(ctx)
	if err != nil || note == a.scheduled {
		return // without logind nobody schedules one
	}
	a.scheduled = note
	if note != "" {
		a.Log.Warn(note)
	}
}

func (a *Agent) status() slots.Status {
	s := slots.Status{
		ID: a.Self.ID, Hostname: a.Self.Hostname, Zone: a.Self.Zone, Stage: a.Self.Stage, Priority: a.Self.Priority,
		Member: a.member, BootID: a.bootID,
		State: a.state.String(), Since: a.since.UTC(), Wanted: a.wanted, Version: a.Version, Rollouts: a.consent(),
		Spent: a.wanted != "" && a.isSpent(), Undecided: !a.decided && a.state != Failed, Notifies: a.Settings.Notify.IsSet(),
		Kernel: a.running.Kernel, OS: a.running.OS, PreviousBoot: a.persisted.bootBefore(a.bootID),
		Notes: slices.DeleteFunc(append(slices.Clone(a.Notes), a.foreign, a.scheduled, a.fellBack, a.groupName.note), func(note string) bool { return note == "" }),
	}
	if a.state != Idle {
		s.Blocked = slices.Clone(a.why)
	}
	if a.state == BackingOff { // its reason may be gone by now
		s.Blocked = append(s.Blocked, "that ended the last attempt; the next is at "+a.until.UTC().Format("15:04:05 UTC")+" (reboot.back_off)")
	}
	if a.stepError != "" {
		s.Blocked = append(s.Blocked, "a step failed and is retried: "+a.stepError)
	}
	if a.state == Closed {
		s.Opens = a.opens.UTC()
	}
	return s
}

// reportPoll is how often the agent compares a status that has not changed with the store, which may have been restored.
const reportPoll = time.Minute

// reportOrWarn is report for callers that go on without it. It is retried within maxBackoff.
func (a *Agent) reportOrWarn(ctx context.Context, now time.Time) {
	if err := a.report(ctx, now); ctx.Err() == nil {
		a.warn("cannot report the status to the store", err)
	}
}

// announceWish shows a new request in the middle of a step. It does not wait long for a store that is down.
func (a *Agent) announceWish(ctx context.Context, now time.Time) {
	a.notifyStatus(a.stepTimeout())
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	a.reportOrWarn(ctx, now)
}

// report writes the status to the store, and with it the machine's entry in the list of its group. If the store cannot tell which
// member runs here, report writes everything else and returns the error.
func (a *Agent) report(ctx context.Context, now time.Time) (err error) {
	if err := a.checkGroupName(ctx); err != nil {
		return err
	}
	if now.Sub(a.memberAt) >= memberPoll {
		err = a.findMember(ctx, now, storeTimeout)
	}
	if a.slot != nil { // a holder without a status counts as absent, and may lose its slot
		ctx = coordv1.WithReserve(ctx)
	}
	err = errors.Join(err, a.reportProgress(ctx))
	s := a.status()
	if a.waiter.HasReported(s) && now.Sub(a.reportedAt).Abs() < reportPoll {
		return err
	}
	reportErr := a.inStore(ctx, func(ctx context.Context) error { return a.waiter.Report(ctx, s) })
	if reportErr == nil {
		a.reportedAt = now
	}
	return errors.Join(err, reportErr)
}

// countQueue updates a metric and nothing else, so it ignores errors.
func (a *Agent) countQueue(ctx context.Context) {
	_ = a.inStore(ctx, func(ctx context.Context) error {
		n, err := a.Group.Waiting(ctx)
		if err == nil {
			a.Metrics.waiting.Set(float64(n))
		}
		return err
	})
}
