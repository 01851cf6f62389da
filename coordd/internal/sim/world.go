// Package sim runs a whole cluster on one goroutine. A seed controls its clock, network and disks.
// The simulation looks for violations: a lost acknowledged write, a stale read, two leaders of one
// term, members with different data, a watch with a gap, a lease that ends too early.
//
// The simulated members run production code: the node of coordd/internal/cluster/raftnode without its goroutines,
// the log of coordd/internal/storage/wal and the received snapshots of coordd/internal/storage/snap on [disk.Memory], the state machine
// of kvcore, and the code that expires and renews leases. An in-memory backend replaces bbolt,
// which needs a real file. It has the same contract: atomic, durable commits.
//
// Observers run the same node and get their entries from a real raftnode.Feed. Only the connection
// to their source is simulated: see stream. Clients, watchers, faults and checks treat them like
// members, and no observer may apply an entry before some member has.
//
// Some seeds run a fleet: a cluster that chooses its voters with the real package autopilot, while machines are lost
// permanently. It must never lose a quorum that an operator would have kept: see operator.
//
// [RunJoin] runs the code that opens a data directory and decides the role of a machine with --join. Machines swap
// addresses, start from fresh and old copies, return empty, run alone first and are restored. Names are equal, DNS is late
// and reorders, power and network fail. Acknowledged writes must stay on a majority of disks, each member must vote from
// one directory, a second cluster must be reported, and the fleet must recover.
//
// A [Run] has two phases. In the first one, clients work while machines crash, lose power, hang or
// lose their connections, and while disks fail or slow down. In the second one, all faults have
// ended, and the cluster must recover within 60 s. Everything follows from [Options]: the
// same seed gives the same trace, event by event.
//
// Only one source of randomness does not follow from the seed: raft draws its election timeouts
// from crypto/rand. A test sets that source with [testing/cryptotest.SetGlobalRandom].
package sim

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"slices"
	"time"
)

// Options selects a simulation.
type Options struct {
	Seed uint64
	// Faults selects faults by number, among those that the seed chose; nil selects all. Compared with a full run, a
	// run with fewer faults is the same up to the first missing one.
	Faults []int
	// Length is the length of the first phase. With 0, the seed chooses 60 to 150 s.
	Length time.Duration
	// Trace receives one line per event; nil disables it.
	Trace io.Writer
}

// Report is the result of a run.
type Report struct {
	// Violation is the first violation, or empty.
	Violation string
	Hash      uint64        // of the trace
	Time      time.Duration // simulated time
	Config    string        // the seed's choices, as readable text
	Faults    []string      // all faults that the seed chose, by number
	// Counts has the numbers of operations by outcome, entries, crashes, and faults by kind.
	Counts map[string]int
}

// Run simulates a cluster.
func Run(o Options) *Report {
	w := newWorld(o)
	defer w.end()
	w.chooseFleet()
	catch[violated](w.play)
	w.counts["entries"] = len(w.oracle.entries)
	return w.report(fmt.Sprintf("%+v, fleet: %v", w.config, w.fleet))
}

// simulation is what [Run] and [RunJoin] have in common.
type simulation struct {
	timeline
	options   Options
	processes []*process // running processes, and some that have ended
	current   *process   // the one that runs now
	faults    []string   // all that the seed chose
	violation string
	trace     hash.Hash64
	counts    map[string]int
}

func newSimulation(o Options) *simulation {
	return &simulation{options: o, counts: map[string]int{}, trace: fnv.New64a()}
}

func (w *simulation) report(config string) *Report {
	return &Report{Violation: w.violation, Hash: w.trace.Sum64(), Time: w.now, Config: config, Faults: w.faults, Counts: w.counts}
}

// world is the state of a simulation of Run.
type world struct {
	*simulation
	config    config
	machines  []*machine // of members, by id, from 1
	observers []*machine
	fleet     *fleet // nil: an operator changes the members
	network   network
	oracle    *oracle
	watchers  []*watcher

	acknowledged int64                 // newest revision that a client was told
	leaders      map[uint64]leaderTerm // by term
	votes        map[[2]uint64]uint64  // the candidate, by voter and term
	healed       bool
}

func newWorld(o Options) *world {
	w := &world{simulation: newSimulation(o), leaders: map[uint64]leaderTerm{}, votes: map[[2]uint64]uint64{}}
	w.config = newConfig(w.stream("config"))
	w.config.length = cmp.Or(o.Length, w.config.length)
	w.network = network{world: w, random: w.stream("network"), last: map[[2]uint64]time.Duration{}}
	w.oracle = newOracle(w)
	return w
}

// stream returns a random source for one purpose, independent of all other sources.
func (w *simulation) stream(purpose string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(purpose))
	return rand.New(rand.NewPCG(w.options.Seed, h.Sum64()))
}

// play runs both phases.
func (w *world) play() {
	for range w.config.members {
		w.addMachine()
	}
	for i := range w.config.observers {
		w.observers = append(w.observers, newObserver(w, i))
	}
	if w.fleet != nil {
		w.fleet.begin()
	}
	for _, m := range w.hosts() {
		m.start()
	}
	for i := range w.config.clients {
		w.startClient(i)
	}
	if w.config.membership {
		w.startAdmin()
	}
	for range w.config.watchers {
		newWatcher(w)
	}
	saver := newSaver(w)
	w.scheduleFaults()
	w.until(w.config.length, func() bool { return false })
	w.heal()
	w.checkAlive()
	w.checkKept()
	w.checkEnd()
	saver.checkEnd()
}

// addMachine adds the machine of the next member. Only the founders do not join.
func (w *world) addMachine() *machine {
	m := newMachine(w, uint64(len(w.machines)+1))
	m.joins = len(w.machines) >= w.config.members
	w.machines = append(w.machines, m)
	return m
}

// until runs events until enough returns true or the time is reached. It returns the last result of enough.
func (w *world) until(at time.Duration, enough func() bool) bool {
	for !enough() {
		if !w.next(at) {
			return enough()
		}
		if w.atOnce > 100_000 {
			w.violate("%d events without time passing: %s", w.atOnce, w.state())
		}
	}
	return true
}

// note adds an event to the trace.
func (w *simulation) note(what string, values ...uint64) {
	_, _ = io.WriteString(w.trace, what) // a hash never fails
	_ = binary.Write(w.trace, binary.LittleEndian, append(values, uint64(w.now)))
	if w.options.Trace != nil {
		fmt.Fprintf(w.options.Trace, "%12.6f %s %d\n", w.now.Seconds(), what, values)
	}
}

// hosts returns the machines of members and observers.
func (w *world) hosts() []*machine { return slices.Concat(w.machines, w.observers) }

// running returns the machines with a running process.
func running(of []*machine) []*machine {
	return where(of, func(m *machine) bool { return m.node != nil })
}

// where returns the values for which keep is true.
func where[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// between returns a random duration from low to high.
func between(r *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(r.Int64N(int64(high-low)+1))
}

// oneOf returns a random value of several.
func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }
