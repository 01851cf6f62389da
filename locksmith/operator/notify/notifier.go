package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/store/election"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

// This file has the loop of a notifier. In each round it makes sure that it is elected, compares the fleet with the ledgers of its
// groups, and sends what is in their outboxes.

const (
	// standbyInterval is the time between the rounds of an agent that is not elected.
	standbyInterval = 10 * time.Second
	// Between two rounds, a notifier rests restFactor times as long as the last round took to read the store, within these bounds.
	minRest, maxRest = 3 * time.Second, 30 * time.Second
	restFactor       = 10
	storeTimeout     = 20 * time.Second // of the reads and the write for one group
	historyEvents    = 200              // how many events of the history a round searches for failures

	maxFailures = 3 // after so many failed rounds in a row, a notifier resigns and lets another agent try
	// A notifier sends up to burst events at once, and then one for each sendInterval. Meanwhile, new events about machines are
	// merged into those that wait.
	burst, sendInterval = 20, 30 * time.Second
)

// Config describes a notifier.
type Config struct {
	Settings *config.Notify
	Client   *clientv3.Client
	Prefix   string // of the slots
	Group    string // of the machine
	Name     string // of the machine, for operators
	Log      *slog.Logger
	IsCutOff func() bool // see [election.Config]
}

// Notifier sends the events of a group while it is elected. Only one goroutine may use it.
type Notifier struct {
	Config
	now func() time.Time

	candidate *election.Candidate
	live      *report.Live   // a copy of the store's keys, kept while this agent is elected
	reader    *report.Reader // reads that copy in this round

	halted    map[string]bool          // the rollouts that had failed or were stuck in the last round, by ID
	lastIn    machine.Index[time.Time] // when each machine was last in a rollout
	accepted  map[string]string        // ID of the last event that the webhook has accepted, by group: the ledger may not know that
	refusals  map[string]int           // how often the webhook has refused the events that wait, by ID
	notBefore time.Time                // the end of the last Retry-After
	busyUntil time.Time                // when the events so far would have been sent without a burst
	failures  int                      // how many rounds in a row have failed
	warned    map[string]string        // the last error by the message of its warning
}

// New returns a notifier that is not elected.
func New(c Config) *Notifier {
	commit := func(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
		return txn(ctx, c.Client, nil, ops...)
	}
	return &Notifier{
		Config: c, now: time.Now, lastIn: machine.Index[time.Time]{}, accepted: map[string]string{}, warned: map[string]string{},
		candidate: election.New(election.Config{
			Client: c.Client, Txn: commit, Key: c.notifierKey(c.Group), Name: c.Name, Peers: slots.StatusPrefix(c.Prefix, c.Group), IsCutOff: c.IsCutOff,
		}),
		live: report.NewReader(c.Client, c.Prefix).Live(),
	}
}

// Run works until ctx ends.
func (n *Notifier) Run(ctx context.Context) {
	defer n.candidate.Stop()
	defer n.resign()
	for {
		rest, err := n.round(ctx)
		if ctx.Err() != nil {
			return
		}
		n.warn("cannot send notifications; trying again", err)
		if !retry.Sleep(ctx, rest) {
			return
		}
	}
}

// warn logs an error, unless it has just logged the same one with this message. A nil error resets that.
func (n *Notifier) warn(message string, err error) {
	if err != nil && err.Error() != n.warned[message] {
		n.Log.Warn(message, "error", err)
	}
	n.warned[message] = fmt.Sprint(err)
}

// round does what is due, and returns the time until the next round.
func (n *Notifier) round(ctx context.Context) (rest time.Duration, err error) {
	isFirst, err := n.campaign(ctx)
	if err != nil || !n.candidate.IsElected() {
		return standbyInterval, err
	}

	// The longer the fleet takes to read, the less often it is read.
	began := time.Now()
	ledgers, err := n.review(ctx, isFirst)
	rest = min(max(minRest, restFactor*time.Since(began)), maxRest)
	err = errors.Join(err, n.deliverAll(ctx, ledgers))
	if err == nil {
		n.failures = 0
		return rest, nil
	}

	// The cause may be this machine's network or settings, so let another agent try.
	n.failures++
	if n.failures >= maxFailures {
		n.resign()
		return 2 * standbyInterval, err
	}
	return rest, err
}

// review brings the ledgers of the notifier's groups up to date. isFirst says that this notifier was elected before all others, and
// so also serves the groups without one. review returns the ledgers that it has saved, even if it also returns an error.
func (n *Notifier) review(ctx context.Context, isFirst bool) (saved map[string]*ledger, err error) {
	short, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	// An agent that may not read rollouts still tells about machines.
	rollouts, err := n.reader.Store().List(short, "")
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, err
	}
	n.warn("cannot tell about rollouts", err)

	groups := []string{n.Group}
	fleet, err := n.reader.Fleet(short)
	if err == nil && isFirst {
		groups, err = n.withOrphans(short, fleet)
	}
	if err != nil {
		return nil, err
	}

	// An error in one group does not keep the others from their messages.
	n.lastIn.DeleteFunc(func(at time.Time) bool { return n.now().Sub(at) >= leaveTime })
	r := &reviewer{Notifier: n, fleet: fleet, rollouts: rollouts, wasHalted: n.halted}
	n.halted, saved = map[string]bool{}, map[string]*ledger{}
	for _, group := range groups {
		l, failed := r.review(ctx, group)
		err = errors.Join(err, failed)
		if failed == nil {
			saved[group] = l
		}
	}
	return saved, err
}

// withOrphans returns the notifier's group, and those that have no notifier and no agent that could be one.
func (n *Notifier) withOrphans(ctx context.Context, fleet *slots.Snapshot) ([]string, error) {
	elected, err := n.notifiers(ctx, n.reader.Client())
	groups := []string{n.Group}
	for name, g := range fleet.Groups {
		hasNotifier := name == n.Group || elected[n.notifierKey(name)] != nil
		hasWebhook := slices.ContainsFunc(g.Agents, func(a slots.Status) bool { return a.Notifies })
		if !hasNotifier && !hasWebhook {
			groups = append(groups, name)
		}
	}
	return groups, err
}

// reviewer has what one round has read for all groups.
type reviewer struct {
	*Notifier
	fleet     *slots.Snapshot
	rollouts  []*rollout.Rollout
	wasHalted map[string]bool
}

// review adds the new events of a group to its ledger.
func (r *reviewer) review(ctx context.Context, group string) (*ledger, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	l, err := r.load(ctx, r.reader.Client(), group)
	if err != nil {
		return nil, err
	}

	// Collect the facts. Only the format json, which is for programs, gets events that repeat others.
	before, found := l.encode(), newFindings(group, r.now(), r.lastIn)
	if err := r.addRollouts(ctx, found, l); err != nil {
		return nil, err
	}
	found.addPlan(plan.Of(r.fleet, group, found.now), r.Settings.StuckAfter)
	if err := r.addHistory(ctx, found, l); err != nil {
		return nil, err
	}
	if r.Settings.Format != config.FormatJSON {
		found.dropRepeats()
	}

	// Most rounds find nothing new, and write nothing.
	if dropped := l.update(found, found.now); dropped > 0 {
		r.Log.Warn("too many notifications wait; dropping the oldest", "other_group", group, "dropped", dropped)
	}
	if l.encode() == before {
		return l, nil
	}
	return l, r.save(ctx, group, l)
}

// addRollouts adds the facts about the rollouts of a group.
func (r *reviewer) addRollouts(ctx context.Context, found *findings, l *ledger) error {
	for _, record := range r.rollouts {
		if record.Group != found.group {
			continue
		}

		// The scope lasts as long as the record. Once the end was told, the machines need not be read or remembered.
		scope := rolloutScope(record.ID)
		found.scopes[scope] = true
		if l.hasTold(scope, over) && !record.IsActive(found.now) {
			l.Told[scope] = []string{started, over}
			continue
		}

		status, err := r.reader.ReadWith(ctx, record, r.fleet, found.now)
		if _, isDamaged := errors.AsType[*slots.DamagedError](err); isDamaged || errors.Is(err, rollout.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		if l.hasTold(scope, over) && !status.State.IsOver() { // a retry has revived it
			l.Told[scope] = []string{started}
		}

		// Agents need a moment after a retry. So a halt counts only if two rounds see it, and the second reads the store afresh.
		r.halted[record.ID] = status.State.IsOutcome()
		if r.halted[record.ID] && !r.wasHalted[record.ID] {
			r.live.Expire()
		}
		found.addRollout(status, l, r.wasHalted[record.ID])
	}
	return nil
}

// addHistory adds the failures that the history of a group has gained since the last round.
func (r *reviewer) addHistory(ctx context.Context, found *findings, l *ledger) error {
	g, err := slots.NewGroup(r.reader.Client(), r.Prefix, found.group)
	// Skip an invalid group name, which comes from a stray key. Skip the groups of restarts too: a failed restart keeps its slot, so
	// the plan shows it.
	if err != nil || unitname.IsGroup(found.group) {
		return nil
	}
	events, err := g.History(ctx, historyEvents)
	if _, isDamaged := errors.AsType[*slots.DamagedError](err); err != nil && !isDamaged {
		return err
	}

	after := l.History
	if after == 0 { // what happened before anybody listened is no news
		after = r.candidate.Revision()
	}
	events = slices.DeleteFunc(events, func(e slots.Event) bool { return e.Revision > r.fleet.Revision }) // the next round has them
	last := found.addHistory(events, after)

	// l.History marks how far the history has been searched. Move it only for a failure, or to set it for the first time. Otherwise
	// each reboot would cost a write.
	needsFirstMark := l.History == 0 && len(events) > 0
	if last != 0 || needsFirstMark {
		l.History = max(last, after)
	}
	return nil
}
