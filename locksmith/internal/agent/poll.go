package agent

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/store/continuity"
	"github.com/coordd/coordd/locksmith/internal/store/mirror"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// A fleet has thousands of agents, and nearly all of them only wait. So an agent without a slot polls the store with one
// small transaction, and hands the result to its parts. A poll only tells the machine when to look closer: grants and
// brakes always read the store themselves.

const (
	quickPoll = 20 * time.Second // the longest time between two polls, except for a machine that is far from its turn
	fullPoll  = time.Minute      // between two polls that include the machine's status and deferred news of rollouts
)

// view is what a poll has found. After a failed poll it is the zero value, and the parts fall back on their own reads.
//
// It has stamps instead of the values of keys, because a schedule or a list of rollouts can be large and seldom changes. A stamp is
// a small value that differs whenever its keys have changed.
type view struct {
	slot     continuity.Stamp // of the machine's slot in its group
	terms    continuity.Stamp // of the group's policy and schedule
	rollouts continuity.Stamp // of the group's rollouts; unknown if the user may not read them
	status   continuity.Stamp // of the machine's status and its entry in the list; known only after a full poll
}

// poller is the state of the polls in one group.
type poller struct {
	polledAt, fullAt time.Time
	interval         time.Duration // from polledAt to the next poll
	isRestricted     bool          // the agent's user in the store may read only the keys of slots, and no rollouts

	last        view
	terms       *slots.Terms   // as of last.terms; nil: unknown
	keptRestart time.Time      // see [participant.Participant.LastKeptRestart]
	schedule    *mirror.Mirror // runs while the schedule of the group keeps the machine waiting
}

// poll reads the store if that is due, and hands the result to the parts of the agent.
func (a *Agent) poll(ctx context.Context, now time.Time) {
	p := &a.poller
	isFull := now.Sub(p.fullAt).Abs() >= fullPoll
	if !isFull && now.Sub(p.polledAt).Abs() < min(p.interval, a.pollInterval()) {
		return
	}
	p.polledAt, p.interval = now, a.pollInterval()
	if isFull {
		p.fullAt = now
	}

	// A change of a rollout that the participant has deferred waits for the next full poll.
	withRollouts := isFull || !a.participant.HasDeferred()
	seen, err := a.readView(ctx, isFull)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) && !p.isRestricted {
		p.isRestricted = true
		seen, err = a.readView(ctx, isFull)
		p.isRestricted = err == nil // a user who may read nothing may soon get all rights
	}
	if err == nil && !withRollouts {
		seen.rollouts = p.last.rollouts
	}

	// Fetch the terms of the group only if they have changed.
	if !seen.terms.Matches(p.last.terms) {
		p.terms = nil
	}
	if err == nil && p.terms == nil {
		p.terms, err = a.canary.ReadTerms(ctx)
	}
	a.WarnUnlessEnded(ctx, "cannot read the policy", err)

	// The slots of restarts are in other groups, so a file on the machine tells when to look for them.
	keptRestart := a.participant.LastKeptRestart()
	if hasChanged := seen.slot != p.last.slot || !keptRestart.Equal(p.keptRestart); hasChanged && seen.slot.IsKnown() {
		a.expireComparison()
	}

	// A rollout binds a machine if it holds back the reboots that the machine's own triggers ask for. That also depends on the
	// progress of other machines, which no stamp covers.
	mayBeFreed := isFull && a.terms.IsBound()
	if mayBeFreed || seen.rollouts != p.last.rollouts {
		a.hasTerms = false
	}

	// Hand out the result.
	a.terms.SetGroup(p.terms)
	a.canary.SetTerms(p.terms)
	a.participant.SetTerms(p.terms)
	if withRollouts {
		a.participant.NotePoll(seen.rollouts, now)
	}
	if isFull || err != nil {
		a.presence.NotePoll(seen.status, now)
	}
	p.last, p.keptRestart = seen, keptRestart
}

// pollInterval returns the time until the next poll. A machine that is far from its turn loses nothing by late news.
func (a *Agent) pollInterval() time.Duration {
	const stepsPerPoll = 4
	if a.isOnCall() || a.participant.IsFarFromTurn() {
		return fullPoll
	}
	return min(quickPoll, stepsPerPoll*a.Settings.Poll)
}

// readView makes the one request of a poll.
func (a *Agent) readView(ctx context.Context, withStatus bool) (view, error) {
	keys := a.Group.ReadsOf(a.Self.ID, a.Self.Hostname)
	if !withStatus {
		keys.Status = nil
	}

	// The epoch is the store's ID for its history. A new one shows a restore, which can bring back old slots and ends all rollouts.
	var rollouts []clientv3.Op
	if a.Rollouts != nil && !a.poller.isRestricted {
		epoch := clientv3.OpGet(recipes.EpochKey)
		keys.Slot, rollouts = append(keys.Slot, epoch), []clientv3.Op{epoch, a.Rollouts.Records(a.Group.Name())}
	}

	reads := continuity.StampReads(slices.Concat(keys.Slot, keys.Terms, rollouts, keys.Status)...)
	resp, err := setup.Read(ctx, &a.Setup, func(ctx context.Context) (*clientv3.TxnResponse, error) { return a.Group.Poll(ctx, reads...) })
	if err != nil {
		return view{}, err
	}

	// The answers are in the order of the reads.
	answers := resp.Responses
	nextStamp := func(reads []clientv3.Op) (s continuity.Stamp) {
		if len(reads) > 0 {
			s, answers = a.Group.Continuity().Stamp(answers[:len(reads)]), answers[len(reads):]
		}
		return s
	}
	return view{slot: nextStamp(keys.Slot), terms: nextStamp(keys.Terms), rollouts: nextStamp(rollouts), status: nextStamp(keys.Status)}, nil
}

// mayDeferNews reports whether the next full poll is soon enough to learn that a rollout has changed. It is not for a machine with
// an obstacle of its own: an operator who skips that machine expects the rollout to go on.
func (a *Agent) mayDeferNews() bool {
	awaitsRollout := a.state == Blocked && a.why.Has(reason.AwaitsRollout, reason.RolloutPaused, reason.Preparing)
	onlyWaits := awaitsRollout || a.state.isOneOf(Idle, Closed, Queued)
	return onlyWaits && a.Settings.Poll <= quickPoll
}

// watchSchedule watches the group's schedule while that keeps the machine waiting. So the machine goes on in the next step when an
// operator ends its hold or opens the window, and need not wait for a poll.
func (a *Agent) watchSchedule(ctx context.Context, now time.Time) {
	p := &a.poller
	if p.schedule == nil {
		p.schedule = a.Group.MirrorSchedule()
	}
	if !a.why.Has(reason.GroupWindow, reason.NoCommonWindow, reason.OnHold) {
		p.schedule.Stop()
		return
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	before := p.schedule.Revision()
	if p.schedule.Sync(ctx, now) == nil && p.schedule.Revision() != before { // after an error, the polls remain
		a.hasTerms = false
	}
}

// stopPolls forgets what the polls have seen.
func (a *Agent) stopPolls() {
	if a.poller.schedule != nil {
		a.poller.schedule.Stop()
	}
	a.poller = poller{}
}
