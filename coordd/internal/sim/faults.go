package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// kind is a kind of fault. begin starts it, if necessary on a victim.
type kind struct {
	name  string
	begin func(f fault, victim *machine)
}

func (k kind) String() string { return k.name }

var allKinds = []kind{
	{"crash", func(f fault, m *machine) { m.crash(); f.atEnd(m.start) }},
	{"crash all", onAll((*machine).crash)},
	// Data that was not synced is lost, fully or partly.
	{"power cut", func(f fault, m *machine) { m.cutPower(); f.atEnd(m.start) }},
	{"power cut all", onAll((*machine).cutPower)},
	// A machine loses power, or a process is killed, during a disk operation.
	{"torn write", func(f fault, m *machine) { m.damage = endedWrite(f.random, true) }},
	{"killed write", func(f fault, m *machine) { m.damage = endedWrite(f.random, false) }},
	{"sync error", failing(disk.Sync, disk.SyncDir)},
	{"write error", failing(disk.Write, disk.Allocate, disk.Create, disk.Rename)},
	// A process is killed, or loses power, while it installs a snapshot.
	{"installing", func(f fault, _ *machine) {
		for _, m := range f.hosts() {
			m.crashAt = f.random
		}
	}},
	{"restarts", restarts},
	{"campaigns", campaigns},
	{"forgotten", forgotten},
	{"erased", erase},
	{"hang", hang},
	{"hang leader", func(f fault, m *machine) { hang(f, f.leaderOr(f.random, m)) }},
	{"slow disk", func(f fault, m *machine) { set(f, &m.slow, between(f.random, 10*time.Millisecond, 2*time.Second)) }},
	{"stalled disk", func(f fault, m *machine) { m.stalled = f.now + f.length }},
	// Two groups of machines cannot communicate.
	{"partition", func(f fault, _ *machine) {
		mask := uint64(0x5555555555555555)
		if f.random.IntN(2) == 0 {
			mask = f.random.Uint64()
		}
		f.atEnd(f.network.partitionWhere(func(a, b uint64) bool { return mask>>a&1 != mask>>b&1 }))
	}},
	{"isolate leader", func(f fault, m *machine) { f.atEnd(f.network.isolate(f.leaderOr(f.random, m).id)) }},
	// A machine cannot send, or cannot receive.
	{"one way", func(f fault, m *machine) {
		hears := f.random.IntN(2) == 0
		f.atEnd(f.network.partitionWhere(func(a, b uint64) bool { return hears && a == m.site || !hears && b == m.site }))
	}},
	// Only one machine can communicate with both groups.
	{"bridge", func(f fault, m *machine) {
		mask := f.random.Uint64()
		f.atEnd(f.network.partitionWhere(func(a, b uint64) bool { return a != m.site && b != m.site && mask>>a&1 != mask>>b&1 }))
	}},
	{"flap", func(f fault, m *machine) { flap(f, m, 0, 2*time.Second, 2*time.Second) }},
	{"loss", func(f fault, _ *machine) { set(f, &f.network.loss, f.random.Float64()*0.3) }},
	{"slow network", func(f fault, _ *machine) { set(f, &f.network.slow, between(f.random, time.Millisecond, time.Second)) }},
	{"reorder", func(f fault, _ *machine) { set(f, &f.network.shakes, f.random.Float64()*0.3) }},
	{"duplicates", func(f fault, _ *machine) { set(f, &f.network.duplicates, f.random.Float64()*0.3) }},
	// Clients cannot reach a machine.
	{"clients cut", func(f fault, m *machine) {
		f.network.clients[m.site]++
		f.atEnd(func() { f.network.clients[m.site]-- })
	}},
}

// set changes a field until the fault ends.
func set[T any](f fault, field *T, to T) {
	*field = to
	f.atEnd(func() { *field = *new(T) })
}

// fault is one fault for a limited time. It has its own random source, so that it stays
// the same when other faults are left out.
type fault struct {
	*world
	length time.Duration
	random *rand.Rand
}

func (f fault) atEnd(run func()) { f.unlessHealed(f.length, run) }

// scheduleFaults chooses all faults of a run, and schedules those that the options select.
func (w *world) scheduleFaults() {
	r := w.stream("faults")
	for at := between(r, 0, 5*time.Second); at < w.config.length; at += time.Duration(r.ExpFloat64() * float64(w.config.faultInterval)) {
		length := oneOf(r, between(r, time.Millisecond, time.Second), between(r, time.Second, 20*time.Second))
		number, k := len(w.faults), oneOf(r, w.config.Kinds...)
		f := fault{w, min(length, w.config.length-at), w.stream(fmt.Sprint("fault", number))}
		w.faults = append(w.faults, fmt.Sprintf("%d: %s at %v for %v", number, k, at.Round(time.Millisecond), f.length.Round(time.Millisecond)))
		if w.options.Faults != nil && !slices.Contains(w.options.Faults, number) {
			continue
		}
		w.unlessHealed(at-w.now, func() {
			w.note("fault "+k.name, uint64(number))
			w.counts["fault "+k.name]++
			k.begin(f, oneOf(f.random, w.hosts()...))
		})
	}
}

// unlessHealed runs a function after d, unless all faults have ended by then.
func (w *world) unlessHealed(d time.Duration, run func()) {
	w.after(d, func() {
		if !w.healed {
			run()
		}
	})
}

// onAll returns a fault that ends all processes, and starts them again at different times.
func onAll(end func(*machine)) func(fault, *machine) {
	return func(f fault, _ *machine) {
		for _, m := range f.hosts() {
			end(m)
			f.after(between(f.random, 0, f.length), m.start)
		}
	}
}

func (m *machine) cutPower() {
	m.crash()
	m.losePower()
}

// repeat repeats do until the fault ends. do returns the pause before the next time.
func (f fault) repeat(do func(p *process) (pause time.Duration)) {
	until := f.now + f.length
	f.spawn(func(p *process) {
		for f.now < until && !f.healed {
			p.sleep(do(p))
		}
	})
}

// restarts kills a process repeatedly.
func restarts(f fault, m *machine) {
	f.repeat(func(p *process) time.Duration {
		m.crash()
		p.sleep(between(f.random, 0, 300*time.Millisecond))
		m.start()
		return between(f.random, 0, 2*time.Second)
	})
}

// campaigns repeatedly makes two members campaign in the same term, as if their leader had asked both.
// It also kills a third member while that one may be about to vote. The member restarts at
// once, so the second vote request may reach the new process.
func campaigns(f fault, _ *machine) {
	w, r, c := f.world, f.random, &f.config
	f.repeat(func(*process) time.Duration {
		up := running(w.machines)
		r.Shuffle(len(up), func(i, j int) { up[i], up[j] = up[j], up[i] })
		if len(up) >= 3 {
			for _, m := range up[:2] {
				m.urge()
			}
			w.after(between(r, 0, 5*(c.netDelay+c.syncDelay)), func() {
				up[2].crash()
				w.after(between(r, 0, c.netDelay), up[2].start)
			})
		}
		return between(r, 50*time.Millisecond, time.Second)
	})
}

// urge makes a member campaign, like a leader that transfers its leadership.
func (m *machine) urge() {
	if m.observing != nil {
		return
	}
	m.after(0, func() {
		term, leader := m.node.Status().Term, m.id%uint64(len(m.world.machines))+1
		// The node may drop it, like any message.
		_ = m.node.Step(context.Background(), &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &leader, To: &m.id, Term: &term})
	})
}

// forgotten repeatedly makes a member campaign while its disk is stalled, kills it when it may just have
// been elected, and makes it campaign again. The new process does not know what the old
// one had not written.
func forgotten(f fault, _ *machine) {
	w, r, c := f.world, f.random, &f.config
	f.repeat(func(*process) time.Duration {
		lasts := between(r, 0, 6*(c.netDelay+c.syncDelay))
		m := oneOf(r, w.machines...)
		if m.node != nil && !m.seen.IsLeader() {
			m.stalled = w.now + lasts + time.Second
			m.urge()
			w.after(lasts, func() {
				m.crash()
				m.stalled = w.now
				m.start()
				m.urge()
			})
		}
		return between(r, lasts, lasts+time.Second)
	})
}

// flap repeatedly cuts and restores the links of a machine. Both last at least shortest.
func flap(f fault, m *machine, minTime, maxCut, maxInterval time.Duration) {
	f.repeat(func(p *process) time.Duration {
		join := f.network.isolate(m.id)
		if p.sleep(between(f.random, minTime, maxCut)); !f.healed {
			join()
		}
		return between(f.random, minTime, maxInterval)
	})
}

// hang stops a process from running until the fault ends.
func hang(f fault, m *machine) {
	process := m.process
	m.hung = true
	f.atEnd(func() {
		if m.process == process {
			m.resumeAll()
		}
	})
}

// resumeAll lets a hanging process continue with the events that it missed. It gets only
// one of the missed ticks.
func (m *machine) resumeAll() {
	for _, run := range m.held {
		m.after(0, run)
	}
	m.hung, m.held = false, nil
}

// leaderOr returns a machine that believes it is the leader, or else another one.
func (w *world) leaderOr(r *rand.Rand, other *machine) *machine {
	leaders := where(running(w.machines), func(m *machine) bool { return m.seen.IsLeader() })
	if len(leaders) == 0 {
		return other
	}
	return oneOf(r, leaders...)
}
