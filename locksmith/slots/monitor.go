package slots

import (
	"context"
	"log/slog"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/election"
	"github.com/coordd/coordd/locksmith/internal/store/mirror"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	monitorKey = "/monitor"
	// With [election.TTLSeconds], standbyInterval is below statusTTL: the next monitor still sees the status of one that has crashed.
	standbyInterval = 15 * time.Second
	// The monitor's rounds are roundPerMachine apart for each listed machine, within these bounds.
	minRound, maxRound = 3 * time.Second, 20 * time.Second
	roundPerMachine    = 5 * time.Millisecond
	monitorTimeout     = 10 * time.Second // of one exchange with the store
	maxRoundWrites     = 500
	// While machines wait, each change begins a round. Before it, the monitor rests restFactor times as long as the last has taken.
	restFactor, minRest = 3, 100 * time.Millisecond

	minSilence = 10 * time.Second // of a missing machine after its status has gone: an agent that restarts revokes its lease
	statusTTL  = time.Minute      // of an agent's lease
	// maxSilence is the longest time without an answer of the store in which no lease of a live agent can have expired.
	maxSilence = 35 * time.Second
	// outageGrace is how long agents have to report after an outage. Those of earlier releases take two minutes to connect again.
	outageGrace = 3 * time.Minute
	// returnGrace is how long that lasts at least after the return of a silent machine.
	returnGrace = time.Minute
	// A monitor saves how long it has seen a machine missing each time a part of ForgetAfterSeconds has passed, within these bounds.
	savesPerPeriod, minSaveInterval, maxSaveInterval = 10, time.Minute, 6 * time.Hour
)

// RolloutDuties is what the monitor does for rollouts. The packages that know them are built on this one, so the caller of
// [Group.Monitor] supplies the functions. Each may be nil.
type RolloutDuties struct {
	// Withdrawal returns the one for the machines that a round forgets.
	Withdrawal func(fleet *Snapshot) Withdrawal
	// Observe gets the fleet in each round. It must not change the snapshot, and should seldom take long.
	Observe func(ctx context.Context, fleet *Snapshot, now time.Time)
}

// Monitor keeps the lists of all groups with g's prefix until ctx ends. Every agent calls it. One of them is the monitor, and
// the others only watch that there is one. name is for operators.
//
// The monitor confirms that silent machines are missing, and forgets them as their policy or their own setting says. It does both only when it has
// reached the store without a break for as long as live agents need to report. It also lists the agents that could not list themselves, and
// removes entries whose machine has another name or group now. While nothing changes and nobody waits, it writes nothing.
//
// While machines wait for slots, it wakes those whose turn has come, and applies the dead-holder policy.
//
// No grant relies on the monitor, and a second one does no harm: each write compares the keys of its machine.
func (g *Group) Monitor(ctx context.Context, name string, rollouts RolloutDuties, log *slog.Logger) {
	m := newMonitor(g, name, log, time.Now)
	m.rollouts = rollouts
	defer m.stop()
	for wasFailing := false; ctx.Err() == nil; {
		began := time.Now()
		pause, err := m.round(ctx)
		if err != nil && !wasFailing && ctx.Err() == nil {
			log.Warn("cannot check for missing machines", "error", err)
		}
		wasFailing = err != nil

		// While machines wait, each change of the fleet may let one go. Otherwise there is no hurry.
		if wasFailing || !m.hasQueue {
			retry.Sleep(ctx, pause)
			continue
		}
		retry.Sleep(ctx, min(max(minRest, restFactor*time.Since(began)), minRound))
		m.mirror.Wait(ctx, minRound)
	}
}

// monitor measures all durations with its own monotonic clock, so the clocks of the machines need not agree.
type monitor struct {
	own   *Group
	fleet *Scope
	log   *slog.Logger
	now   func() time.Time

	rollouts RolloutDuties
	withdraw Withdrawal // of the current round

	candidate *election.Candidate
	mirror    *mirror.Mirror // of the fleet, while this agent is elected

	answered  time.Time            // when the store last did
	trustedAt time.Time            // from when on a silent machine is missing
	heard     map[string]time.Time // when a listed machine last had a status, by its path
	unsaved   map[int64]time.Time  // since when a machine has been missing without its mark saying so, by the mark's revision
	// hasReturned has the machines that were silent before trustedAt, by their paths.
	hasReturned map[string]bool

	callers  map[string]*caller // by group
	hasQueue bool               // in the last round, a machine waited for a slot
}

func newMonitor(g *Group, name string, log *slog.Logger, now func() time.Time) *monitor {
	txn := func(what string) func(context.Context, ...clientv3.Op) (*clientv3.TxnResponse, error) {
		return func(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
			return g.Fleet.begin(ctx, what).commit(ops)
		}
	}
	return &monitor{
		own: g, fleet: g.Fleet, log: log, now: now, answered: now(), trustedAt: now().Add(statusTTL), hasReturned: map[string]bool{},
		candidate: election.New(election.Config{
			Client: g.client, Txn: txn("elect the monitor"), Key: g.prefix + monitorKey, Name: name, Flags: []string{g.prefix + callsKey},
			Peers: g.prefix + agents, IsCutOff: g.IsCutOff,
		}),
		mirror: mirror.New(mirror.Config{
			Store: g.client, Read: txn("follow the fleet"), Keys: clientv3.OpGet(g.prefix+"/", clientv3.WithPrefix()), MaxAge: mirror.DefaultMaxAge,
		}),
	}
}

// monitorWrite is one change of the store. It does nothing if the keys that it compares do not ask for it any more.
type monitorWrite func(context.Context) error

// exchange runs one exchange with the store, and notices an outage. A full store is one too: agents cannot report.
func (m *monitor) exchange(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	err := f(ctx)
	if err != nil {
		m.distrust()
	}
	m.noteAnswer(m.now())
	return err
}

// noteAnswer records when the store has answered. After a long silence, the leases of live agents may have expired.
func (m *monitor) noteAnswer(at time.Time) {
	if at.Sub(m.answered) > maxSilence {
		m.distrust()
	}
	if at.After(m.answered) {
		m.answered = at
	}
}

// distrust keeps the monitor from calling any machine missing until all agents have had time to report again.
func (m *monitor) distrust() {
	m.trustedAt, m.unsaved, m.hasReturned = m.now().Add(outageGrace), nil, map[string]bool{}
}

func (m *monitor) isTrusted() bool { return !m.now().Before(m.trustedAt) }

// round does what is due, and returns the time until the next round.
func (m *monitor) round(ctx context.Context) (pause time.Duration, err error) {
	if !m.candidate.IsElected() {
		m.resign() // its lease may just have ended
		if m.standsBy(ctx) {
			return standbyInterval, nil
		}
	}

	var s *Snapshot
	err = m.exchange(ctx, func(ctx context.Context) (err error) {
		s, err = m.readFleet(ctx)
		return err
	})
	if err != nil || s == nil {
		m.resign()
		return standbyInterval, err
	}

	// The calls are written first, because machines wait for them.
	listWrites := m.review(s)
	if err := m.commit(ctx, m.calls(s)); err != nil && !coordv1.LacksSpace(err) {
		m.resign() // waiters must not rely on a monitor that cannot call them
		return standbyInterval, err
	}

	if len(listWrites) > 0 {
		m.mirror.Expire()
	}
	if err := m.commit(ctx, listWrites); err != nil {
		return standbyInterval, err
	}

	if m.rollouts.Observe != nil {
		ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
		defer cancel()
		m.rollouts.Observe(ctx, s, m.now())
	}
	return min(max(minRound, time.Duration(len(m.heard))*roundPerMachine), maxRound), nil
}

// commit makes the first writes. The next round finds the rest again.
func (m *monitor) commit(ctx context.Context, due []monitorWrite) error {
	for _, write := range due[:min(len(due), maxRoundWrites)] {
		if err := m.exchange(ctx, write); err != nil {
			return err
		}
	}
	return nil
}

// standsBy reports whether this agent need not campaign. A standby must also notice outages, in case it takes over. The renewals
// of its agent's lease tell it, and without an agent it has to ask the store.
func (m *monitor) standsBy(ctx context.Context) bool {
	agent := m.own.agentSession.Load()
	if agent == nil {
		return false
	}
	if left := agent.Remaining(); left > 0 {
		m.noteAnswer(m.now().Add(left - statusTTL))
	} else {
		m.distrust()
	}
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	return m.candidate.StandsBy(ctx, m.now())
}

// readFleet returns the fleet if this agent is the monitor or can become it, and otherwise nil.
func (m *monitor) readFleet(ctx context.Context) (*Snapshot, error) {
	if !m.candidate.IsElected() {
		if err := m.candidate.Campaign(ctx); err != nil || !m.candidate.IsElected() {
			return nil, err
		}
	}

	// Its copy must show that it is still the monitor.
	if err := m.mirror.Sync(ctx, m.now()); err != nil {
		return nil, err
	}
	fleet := NewFleet(m.mirror.Client(), m.fleet.prefix)
	kv, err := fleet.begin(ctx, "read the monitor").get(fleet.prefix + monitorKey)
	if err != nil || !m.candidate.Owns(kv) {
		return nil, err
	}
	return fleet.Snapshot(ctx)
}

// resign makes way for the next monitor at once, because machines may wait for its calls.
func (m *monitor) resign() {
	m.candidate.Resign()
	m.mirror.Stop()
	m.unsaved, m.hasQueue = nil, false
}

func (m *monitor) stop() {
	m.resign()
	m.candidate.Stop()
}
