package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore/backend"
)

// sites is more than the number of machines.
const sites = 16

// machine is a host with a disk and a clock. While it is up, it runs a member.
type machine struct {
	world  *world
	site   uint64 // its place in the network
	id     uint64 // of its member or observer: the site, in a fleet plus a multiple of sites
	random *rand.Rand

	// These fields survive a process.
	disk      *disk.Memory
	damage    damage                     // fault of the next disk operations
	stores    map[string]backend.Backend // by the content of their file; see createStore
	rate      float64                    // of its clock, relative to the world's clock
	ahead     time.Duration              // how wrong its clock is; it changes only between processes
	joins     bool                       // added later: it starts without data
	left      bool                       // it was removed and will not start again
	erased    bool                       // it has lost the data with which it ran
	renames   int                        // how often it got another name
	durable   uint64                     // the last entry that its store has flushed
	slow      time.Duration              // added to each log write
	stalled   time.Duration              // the disk writes nothing until then
	crashAt   *rand.Rand                 // chooses where the process ends after it has received a snapshot; nil: it does not end
	observing *observing                 // nil for a member

	// These fields belong to the process. node is nil while no process runs.
	process  int // number of the current process
	snaps    *snap.Dir
	log      *wal.Log
	logID    uint64
	store    *observed
	node     *raftnode.Stepped
	voters   *maintenance.Voters // nil outside of a fleet
	renewer  *etcdapi.Renewer
	failure  error    // why the node stopped
	applier  *process // task of the node's applier
	flushing *process // the flusher's task while it locks the store
	flushed  []func() // resume the tasks that wait for the end of the flush
	refused  bool     // it knows that it was removed, or that it gets another role
	hung     bool     // the process does not run
	held     []func() // events to run after the hang
	tasks    []*process
	waiting  []waiter
	seen     raftnode.Status
	heard    lastContact
	stopLead context.CancelFunc // stops the expiry of leases when leadership ends
	sending  map[uint64]bool    // members that are receiving a snapshot from it
	stream   *stream            // of an observer to its source; nil while it has none
	deciding bool               // raft decides whether it wants a received snapshot
}

// waiter is a task that waits for a condition.
type waiter struct {
	holds  func() bool
	resume func()
}

func newMachine(w *world, id uint64) *machine {
	m := &machine{
		world: w, site: id, id: id, random: w.stream(fmt.Sprint("machine", id)),
		disk: disk.NewMemory(), stores: map[string]backend.Backend{},
	}
	m.rate = 1 + w.config.drift*(2*m.random.Float64()-1)
	return m
}

// beginning is the time when a simulation begins.
var beginning = time.Unix(1_700_000_000, 0)

// now returns the time of the machine's clock.
func (m *machine) now() time.Time {
	return beginning.Add(time.Duration(float64(m.world.now)*m.rate) + m.ahead)
}

// after runs a function in this process after d by the machine's clock, and handles its consequences. It does
// nothing if no process runs, or if it has ended by then.
func (m *machine) after(d time.Duration, run func()) {
	process := m.process
	m.world.after(time.Duration(float64(d)/m.rate), func() {
		switch {
		case m.process != process || m.node == nil:
		case m.hung:
			m.held = append(m.held, run)
		default:
			run()
			m.settle()
		}
	})
}

// start starts a process. If a disk fault prevents that, end schedules another attempt.
func (m *machine) start() {
	if m.node != nil || m.left {
		return
	}
	m.process++
	m.setClock()
	m.refused, m.hung, m.failure = false, false, nil
	m.sending, m.seen, m.stream = map[uint64]bool{}, raftnode.Status{}, nil
	m.heard = lastContact{from: map[uint64]int{}}
	if m.observing != nil && m.observing.inMemory {
		m.disk, m.stores = disk.NewVolatile(), map[string]backend.Backend{}
	}
	if exists, _ := wal.Exists(m.disk, walDir); m.erased && !exists && m.remembered() {
		m.world.note("refused to start", m.id)
		m.world.after(between(m.random, time.Second, 10*time.Second), m.start)
		return
	}
	m.disk.SetFault(m.damage.strike)
	if err := must.Catch(m.open); err != nil {
		m.world.note("start failed", m.id)
		m.end(err)
		return
	}
	m.world.note("start", m.id)
	m.world.counts["starts"]++
	m.startTasks()
}

// startTasks starts what a real process has goroutines for.
func (m *machine) startTasks() {
	n, c := m.node, &m.world.config
	m.renewer = m.newRenewer()
	m.task(m.tick)
	brief := func() time.Duration { return between(m.random, 0, time.Millisecond) }
	m.worker(n.Loop, func() bool { return n.Due().Loop }, brief)
	m.worker(n.WriteLog, func() bool { return n.Due().Log }, func() time.Duration { return m.diskDelay(c.syncDelay) })
	m.applier = m.worker(n.Apply, func() bool { return n.Due().Apply }, func() time.Duration { return 2 * brief() })
	m.task(m.runFlusher)
	if m.observing != nil {
		m.task(m.followSources)
		return
	}
	m.task(m.expireLeases)
	m.task(m.compareClocks)
	m.task(m.publish)
	if m.world.fleet != nil {
		m.task(m.keepVoters)
	}
}

// end ends the process. An err other than nil means that the process failed.
func (m *machine) end(err error) {
	m.process++
	for _, p := range m.tasks {
		p.kill()
	}
	if m.node != nil {
		m.node.Stop()
	}
	m.node, m.log, m.tasks, m.waiting, m.held = nil, nil, nil, nil, nil
	m.endFlush()
	m.world.network.hangUp(m)
	if err == nil {
		return
	}
	m.world.require(m.damage.struck && errors.Is(err, m.damage.err), "member %d stopped: %v", m.id, err)
	m.world.note("stopped", m.id)
	if m.damage.powerCut {
		m.losePower()
	}
	m.damage = damage{}
	m.world.after(between(m.random, 10*time.Millisecond, 3*time.Second), m.start)
}

// crash ends the process like SIGKILL: the operating system still has all written data.
func (m *machine) crash() {
	if m.node == nil {
		return
	}
	m.world.note("crash", m.id)
	m.world.counts["crashes"]++
	m.end(nil)
}

// losePower drops unsynced data from the disk, fully or partly.
func (m *machine) losePower() {
	m.world.note("power cut", m.id)
	m.world.counts["power cuts"]++
	m.disk.Crash(m.random.Uint64())
}

// tick runs the ticks of the node.
func (m *machine) tick(p *process) {
	for {
		p.sleep(m.world.config.node.Tick)
		m.node.Tick()
		m.checkHeard()
		m.checkMember()
		m.checkAdmitted()
	}
}

// checkMember stops a removed member permanently, one election timeout after another member
// has refused its connection. In a fleet, it becomes an observer.
func (m *machine) checkMember() {
	w := m.world
	refuses := func(o *machine) bool {
		return o != m && m.talksTo(o) && o.store.RemovedPermanently(m.id)
	}
	if !m.refused && w.oracle.model.Removed[m.id] && slices.ContainsFunc(w.machines, refuses) {
		m.refused = true
		leave := m.leave
		if w.fleet != nil {
			leave = m.changeRole
		}
		m.after(time.Duration(w.config.node.ElectionTicks)*w.config.node.Tick, leave)
	}
}

// worker starts a task that runs a step of the node whenever it is due, after a delay.
func (m *machine) worker(step func(), due func() bool, delay func() time.Duration) *process {
	return m.task(func(p *process) {
		for {
			m.await(p, due)
			p.sleep(delay())
			step()
		}
	})
}

// runFlusher runs the node's flusher. Other tasks continue while it commits: see
// fallible.Commit.
func (m *machine) runFlusher(p *process) {
	for {
		next := m.now().Add(raftnode.FlushInterval)
		m.await(p, func() bool { return m.node.Due().Flush || !m.now().Before(next) })
		m.flushing = p
		m.node.Flush()
		m.endFlush()
		p.sleep(0) // tasks that wait for the store get it before the next flush
	}
}

// awaitFlush makes a process, also one of another machine, wait until no flush locks the store.
// A goroutine would wait for the lock, but a process must not block.
func (m *machine) awaitFlush(p *process) {
	for m.flushing != nil {
		p.wait(func(resume func()) { m.flushed = append(m.flushed, func() { p.after(0, resume) }) })
	}
}

func (m *machine) endFlush() {
	m.flushing = nil
	for _, resume := range m.flushed {
		resume()
	}
	m.flushed = nil
}

// settle handles the consequences of a step: a failure, a new leader, and tasks that can continue.
func (m *machine) settle() {
	if m.node == nil {
		return
	}
	if m.failure != nil {
		m.end(m.failure)
		return
	}
	m.observe()
	m.waiting = slices.DeleteFunc(m.waiting, func(w waiter) bool {
		holds := w.holds()
		if holds {
			m.after(0, w.resume)
		}
		return holds
	})
}

func (m *machine) diskDelay(average time.Duration) time.Duration {
	delay := time.Duration(m.random.ExpFloat64()*float64(average)) + m.slow
	return max(delay, m.stalled-m.world.now)
}

// observe checks the node's new leader and term: terms never decrease, and each has one
// leader.
func (m *machine) observe() {
	status := m.node.Status()
	if status.Leader == m.seen.Leader && status.Term == m.seen.Term {
		return
	}
	if m.stopLead != nil {
		m.stopLead()
	}
	m.world.require(status.Term >= m.seen.Term, "member %d went back from term %d to %d", m.id, m.seen.Term, status.Term)
	m.seen = status
	m.world.note("leader", m.id, status.Term, status.Leader)
	if !status.IsLeader() {
		return
	}
	now := leaderTerm{m.id, m.process}
	before := cmp.Or(m.world.leaders[status.Term], now)
	m.world.require(before.member == m.id, "members %d and %d both lead term %d", before.member, m.id, status.Term)
	m.world.require(before == now, "member %d leads term %d again after a restart", m.id, status.Term)
	m.world.leaders[status.Term] = now
}

// leaderTerm identifies the leader of a term: a member and its process. No other process may lead the same term,
// not even an earlier process of the same member, because raft could not distinguish their entries.
type leaderTerm struct {
	member  uint64
	process int
}

// task starts sequential code in a new event. It sleeps by the machine's clock and ends with the process.
func (m *machine) task(body func(p *process)) *process {
	p := m.world.spawnWith(m.after, func(p *process) {
		p.sleep(0)
		body(p)
	})
	m.tasks = append(slices.DeleteFunc(m.tasks, func(p *process) bool { return p.ended }), p)
	return p
}

// await makes a task wait for a condition of this process. The task continues in a new event.
func (m *machine) await(p *process, holds func() bool) {
	if !holds() {
		p.wait(func(resume func()) { m.waiting = append(m.waiting, waiter{holds, resume}) })
	}
}

// expireLeases runs the expiry of leases while this machine is leader.
func (m *machine) expireLeases(p *process) {
	expirer := maintenance.Expirer{Member: m.nodeFor(p).member(func(ctx context.Context) bool { return ctx.Err() == nil })}
	for {
		m.await(p, func() bool { return m.seen.IsLeader() })
		ctx, cancel := context.WithCancel(context.Background())
		m.stopLead = cancel
		expirer.Lead(ctx, m.seen.Term)
		cancel()
	}
}
