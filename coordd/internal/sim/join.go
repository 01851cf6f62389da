package sim

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
)

// RunJoin simulates machines with --join whose addresses and data directories change. It uses Seed and Trace of the options.
//
//	join_host.go       a machine with its disk
//	join_daemon.go     its process; join_member.go and join_observer.go for the two roles
//	join_network.go    addresses, DNS and calls
//	join_incidents.go  what happens to the machines; join_restores.go for restores
//	join_checker.go    the checks
//
// Production code decides what a machine is: packages storage and bootstrap, replica.Presence, the checks of peer.Server, and
// etcdapi.Replacer. That code reads the clock, so RunJoin must run in a bubble of [testing/synctest], whose clock it advances.
func RunJoin(o Options) *Report {
	w := newJoinWorld(o)
	defer w.end()
	catch[violated](w.play)
	return w.report(w.String())
}

// joinWorld is the state of a simulation of RunJoin.
type joinWorld struct {
	*simulation
	random    *rand.Rand
	hosts     []*host
	voters    int  // wanted number
	sameNames bool // all machines have one host name
	naming    naming
	list      []string   // --join
	lastIP    netip.Addr // the next one was never used
	noise     *process   // see disturb
	clones    []clone    // made earlier
	checkerState
}

const (
	// listed is the number of machines in --join.
	listed = 3
	// incidentsInRun happen one after the other.
	incidentsInRun = 4
	// wholeTime limits the time after an incident until the fleet is whole again.
	wholeTime = 4 * time.Minute
)

func newJoinWorld(o Options) *joinWorld {
	w := &joinWorld{simulation: newSimulation(o), lastIP: netip.MustParseAddr("10.0.0.0"), checkerState: newCheckerState()}
	w.advanced = sleepRarely()
	w.random = w.stream("join")
	w.voters, w.sameNames = oneOf(w.random, 3, 3, 3, 5), w.random.IntN(2) == 0
	w.naming = oneOf(w.random, byAddress, byAddress, byName, byOneName)
	for range w.voters + oneOf(w.random, 1, 2, listed, listed) {
		w.addHost()
	}
	w.makeList()
	return w
}

// sleepRarely returns a function that advances the clock of the bubble, in steps: each one costs more than most events.
func sleepRarely() func(time.Duration) {
	var due time.Duration
	return func(by time.Duration) {
		if due += by; due >= heartbeat {
			time.Sleep(due)
			due = 0
		}
	}
}

func (w *joinWorld) String() string {
	return fmt.Sprintf("%d machines, %d voters, equal names: %t, --join %v", len(w.hosts), w.voters, w.sameNames, w.list)
}

func (w *joinWorld) play() {
	w.form()
	for range incidentsInRun {
		w.cloneVoter()
		w.happen(oneOf(w.random, incidents...))
		w.awaitWhole()
	}
}

// form starts all machines without data.
func (w *joinWorld) form() {
	w.publishNames()
	w.boot(w.hosts...)
	w.expect(wholeTime, "no cluster forms", func() bool { return w.leader() != nil })
	w.setPolicy()
	w.awaitWhole()
}

// setPolicy makes the cluster replace a silent voter soon.
func (w *joinWorld) setPolicy() {
	policy := &coordv1.KeepRequest{Voters: new(uint32(w.voters)), WaitSeconds: new(uint32(5 + w.random.IntN(20)))}
	w.expect(wholeTime, "the cluster takes no policy", func() bool {
		d := w.leader()
		if d == nil {
			return false
		}
		d.task(func() { _, _ = d.node.Propose(d.ctx, policy) }) // the store tells the result
		return d.data.Store.VoterPolicy().GetWaitSeconds() == policy.GetWaitSeconds()
	})
}

// pass runs the events of some time. It checks the disks after each one.
func (w *joinWorld) pass(d time.Duration) {
	for end := w.now + d; w.next(end); {
		w.require(w.atOnce < 100_000, "%d events without time passing", w.atOnce)
		w.checkDisks()
	}
}

// within reports whether a condition holds in time.
func (w *joinWorld) within(limit time.Duration, holds func() bool) bool {
	for end := w.now + limit; w.now < end && !holds(); {
		w.pass(250 * time.Millisecond)
	}
	return holds()
}

func (w *joinWorld) expect(limit time.Duration, otherwise string, holds func() bool) {
	if !w.within(limit, holds) {
		w.violate("%s within %v:%s", otherwise, limit, w.state())
	}
}

// awaitWhole waits until the cluster is whole, and has acknowledged another write.
func (w *joinWorld) awaitWhole() {
	since := w.now
	w.expect(wholeTime, "the fleet is not whole", func() bool { return w.acknowledgedAt > since && w.isWhole() })
}

// isWhole reports whether all machines that are on follow the cluster, and the wanted voters run at their recorded addresses.
func (w *joinWorld) isWhole() bool {
	leader := w.leader()
	if leader == nil || len(leader.data.Store.Members()) != w.voters {
		return false
	}
	voting := 0
	for _, h := range where(w.hosts, func(h *host) bool { return h.on }) {
		d := h.daemon
		if d == nil || !d.HasLeader() || d.lineage() != w.main || !d.knowsMembersOf(leader) {
			return false
		}
		if d.votes() && d.presence.IsRecordedHere() && d.ready {
			voting++
		} else if !d.data.Observes() {
			return false
		}
	}
	return voting == w.voters
}

// leader returns a process that leads the cluster which the operator expects, or nil.
func (w *joinWorld) leader() *daemon {
	for _, h := range w.hosts {
		if d := h.daemon; d != nil && d.node != nil && d.node.Status().IsLeader() && d.lineage() == w.main {
			return d
		}
	}
	return nil
}

// state describes all machines, for a violation.
func (w *joinWorld) state() (text string) {
	for _, h := range w.hosts {
		text += fmt.Sprintf("\n  machine %d at %v: %v", h.number, h.ip, h.daemon)
	}
	return text
}
