package slots

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

const (
	monitorKey        = "/monitor"
	monitorTTLSeconds = 20 // with standbyInterval below statusTTL: the next monitor still sees the status of one that has crashed
	standbyInterval   = 15 * time.Second
	// The monitor's rounds are roundPerMachine apart for each listed machine, within these bounds.
	minRound, maxRound = 3 * time.Second, 20 * time.Second
	roundPerMachine    = 5 * time.Millisecond
	monitorTimeout     = 10 * time.Second // of one exchange with the store
	maxRoundWrites     = 500

	minSilence = 10 * time.Second // of a missing machine after its status has gone: an agent that restarts revokes its lease
	statusTTL  = time.Minute      // of an agent's lease
	// maxSilence is the longest time without an answer of the store in which no lease of a live agent can have expired.
	maxSilence = 35 * time.Second
	// outageGrace is how long agents have to report after an outage. Those of earlier releases take two minutes to connect again.
	outageGrace = 3 * time.Minute
	// A monitor saves how long it has seen a machine missing each time a part of ForgetAfterSeconds has passed, within these bounds.
	savesPerPeriod, minSaveInterval, maxSaveInterval = 10, time.Minute, 6 * time.Hour
)

// Monitor keeps the lists of all groups with g's prefix until ctx ends. Every agent calls it. One of them is the monitor, and
// the others only check that there is one. name is for operators.
//
// The monitor confirms that silent machines are missing, and forgets them as their policy says. It does both only when it has
// reached the store without a break for as long as live agents need to report. It also lists the agents of earlier releases, and
// removes entries whose machine has another name or group now. While nothing changes, it writes nothing.
//
// No grant relies on the monitor, and a second one does no harm: each write compares the keys of its machine.
func (g *Group) Monitor(ctx context.Context, name string, log *slog.Logger) {
	m := newMonitor(g.Fleet, name, log, time.Now)
	defer m.resign()
	for wasFailing := false; ; {
		pause, err := m.round(ctx)
		if err != nil && ctx.Err() == nil && !wasFailing {
			log.Warn("cannot check for missing machines", "error", err)
		}
		wasFailing = err != nil
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// monitor measures all durations with its own monotonic clock, so the clocks of the machines need not agree.
type monitor struct {
	fleet *Scope
	name  string
	log   *slog.Logger
	now   func() time.Time

	session   *recipes.Session     // of the monitor's key; nil while another agent has it
	answered  time.Time            // when the store last did
	trustedAt time.Time            // from when on a silent machine is missing
	heard     map[string]time.Time // when a listed machine last had a status, by its path
	unsaved   map[int64]time.Time  // since when a machine has been missing without its mark saying so, by the mark's revision
}

func newMonitor(fleet *Scope, name string, log *slog.Logger, now func() time.Time) *monitor {
	return &monitor{fleet: fleet, name: name, log: log, now: now, answered: now(), trustedAt: now().Add(statusTTL)}
}

// exchange runs one exchange with the store, and notices an outage. A full store is one too: agents cannot report.
func (m *monitor) exchange(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, monitorTimeout)
	defer cancel()
	err := f(ctx)
	now := m.now()
	if err != nil || now.Sub(m.answered) > maxSilence {
		m.trustedAt, m.unsaved = now.Add(outageGrace), nil
	}
	m.answered = now
	return err
}

func (m *monitor) isTrusted() bool { return !m.now().Before(m.trustedAt) }

// round does what is due, and returns the time until the next round.
func (m *monitor) round(ctx context.Context) (pause time.Duration, err error) {
	if err := m.exchange(ctx, m.campaign); err != nil || m.session == nil {
		return standbyInterval, err
	}
	var s *Snapshot
	err = m.exchange(ctx, func(ctx context.Context) (err error) {
		s, err = m.fleet.Snapshot(ctx)
		return err
	})
	if err != nil {
		return standbyInterval, err
	}
	due := m.review(s)
	for _, write := range due[:min(len(due), maxRoundWrites)] {
		if err := m.exchange(ctx, write); err != nil {
			return standbyInterval, err
		}
	}
	return min(max(minRound, time.Duration(len(m.heard))*roundPerMachine), maxRound), nil
}

// campaign makes this agent the monitor if there is none.
func (m *monitor) campaign(ctx context.Context) error {
	t, key := m.fleet.begin(ctx, "elect the monitor"), m.fleet.prefix+monitorKey
	err := t.change(func() ([]clientv3.Op, error) {
		kv, err := t.get(key)
		if err != nil || m.session != nil && m.session.Valid() == nil && kv.GetLease() == int64(m.session.Lease()) {
			return nil, err
		}
		m.resign()
		if kv != nil {
			return nil, nil
		}
		m.session, err = recipes.NewSession(ctx, m.fleet.client, &recipes.SessionOptions{TTLSeconds: monitorTTLSeconds})
		if err != nil {
			return nil, t.wrap(err)
		}
		return []clientv3.Op{clientv3.OpPut(key, m.name, clientv3.WithLease(m.session.Lease()))}, nil
	})
	if err != nil {
		m.resign()
	}
	return err
}

// resign lets the monitor's key expire.
func (m *monitor) resign() {
	if m.session != nil {
		m.session.Detach()
	}
	m.session, m.unsaved = nil, nil
}

// listWrite is one change of the list. It does nothing if the keys of its machine no longer call for it.
type listWrite func(context.Context) error

// review returns the writes that a snapshot calls for.
func (m *monitor) review(s *Snapshot) (due []listWrite) {
	c, heard, unsaved := s.census(), map[string]time.Time{}, map[int64]time.Time{}
	for _, name := range c.names {
		g, view := groupOf(m.fleet.client, m.fleet.prefix, name), s.Groups[name]
		entries := map[string]Machine{}
		for _, entry := range view.Machines {
			entries[entry.path()], heard[entry.path()] = entry, m.heard[entry.path()]
			if !c.isAlive(&entry) && c.isSuperseded(&entry) {
				due = append(due, m.remove(g, entry))
			}
		}
		for _, a := range view.Agents {
			alive := Machine{}.after(&a)
			heard[alive.path()] = m.now()
			if entry := entries[alive.path()]; entry.after(&a) != entry {
				due = append(due, m.list(g, alive))
			}
		}
		due = append(due, m.reviewAbsent(g, view, c.absent(name), unsaved)...)
		due = append(due, orphans(g, view, c.holders)...)
	}
	m.heard, m.unsaved = heard, unsaved
	return due
}

// reviewAbsent returns the writes that make the marks of a group agree with its absent machines. It fills unsaved.
func (m *monitor) reviewAbsent(g *Group, view *GroupView, absent []Absence, unsaved map[int64]time.Time) (due []listWrite) {
	isAbsent := map[string]bool{}
	period := time.Duration(view.Policy.ForgetAfterSeconds) * time.Second
	for _, a := range absent {
		isAbsent[a.path()] = true
		if !m.isTrusted() || m.now().Sub(m.heard[a.path()]) < minSilence {
			continue
		}
		if !a.Missing {
			due = append(due, m.confirm(g, a.Machine))
			continue
		}
		mark := view.marks[a.path()]
		since, known := m.unsaved[mark.modified]
		if !known {
			since = m.now()
		}
		unsaved[mark.modified] = since
		passed, saved := m.now().Sub(since), time.Duration(mark.ObservedSeconds)*time.Second
		switch {
		case period == 0:
		case saved+passed >= period && !view.mustRemember(&a.Machine):
			due = append(due, m.forget(g, a.Machine, mark, view.Policy))
		case saved < period && passed >= min(max(minSaveInterval, period/savesPerPeriod), maxSaveInterval):
			due = append(due, m.save(g, mark, passed))
		}
	}
	for path, mark := range view.marks {
		if !isAbsent[path] {
			due = append(due, m.unmark(g, mark))
		}
	}
	return due
}

// mustRemember reports whether only an operator may forget a missing machine: it has failed, or later stages may wait for it.
func (v *GroupView) mustRemember(m *Machine) bool {
	return m.Failed || slices.ContainsFunc(v.Machines, func(later Machine) bool {
		return later.Stage > m.Stage && (m.Wanted != "" || m.Unhealthy || later.Wanted != "")
	})
}

// write returns a change that commits what decide returns, if the keys of the machine stay as decide has seen them.
func (m *monitor) write(g *Group, of *Machine, decide func(*operation, *machineKeys) ([]clientv3.Op, error), done string) listWrite {
	return func(ctx context.Context) error {
		t := g.begin(ctx, "update the entry of "+of.Name())
		err := t.change(func() ([]clientv3.Op, error) {
			k, err := g.readMachine(t, of)
			if err != nil {
				return nil, err
			}
			return decide(t, &k)
		})
		if t.wrote != 0 && done != "" {
			m.log.Warn(done, "other", of.Name(), "other_group", of.Group)
		}
		return err
	}
}

// list records a machine whose agent has not done that.
func (m *monitor) list(g *Group, alive Machine) listWrite {
	return m.write(g, &alive, func(t *operation, k *machineKeys) (soak []clientv3.Op, err error) {
		s := k.status(&alive)
		if s == nil {
			return nil, nil
		}
		if k.entry.recoveredBy(s) {
			soak, err = g.beginSoak(t, s.Stage, m.now().UTC())
		}
		return append(g.listAlive(k, s, m.now()), soak...), err
	}, "")
}

// remove deletes an entry that is superseded.
func (m *monitor) remove(g *Group, old Machine) listWrite {
	return m.write(g, &old, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.status(&old) != nil || k.entry.modified != old.modified {
			return nil, nil
		}
		return []clientv3.Op{clientv3.OpDelete(g.entryKey(&old)), clientv3.OpDelete(g.markKey(&old))}, nil
	}, "")
}

// confirm marks a silent machine as missing.
func (m *monitor) confirm(g *Group, silent Machine) listWrite {
	if alive := m.heard[silent.path()].Add(-statusTTL); alive.After(silent.Seen) {
		silent.Seen = alive.UTC()
	}
	return m.write(g, &silent, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.whyNotForget(&silent) != "" || k.mark != nil || !m.isTrusted() {
			return nil, nil
		}
		return []clientv3.Op{putJSON(g.markKey(&silent), missingMark{Machine: silent})}, nil
	}, "a machine is missing")
}

// replace commits one write if a mark has not changed.
func (m *monitor) replace(g *Group, mark missingMark, op clientv3.Op) listWrite {
	return m.write(g, &mark.Machine, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.mark.GetModRevision() != mark.modified {
			return nil, nil
		}
		return []clientv3.Op{op}, nil
	}, "")
}

func (m *monitor) unmark(g *Group, mark missingMark) listWrite {
	return m.replace(g, mark, clientv3.OpDelete(g.markKey(&mark.Machine)))
}

// save adds to the time for which a machine has been missing, so that the next monitor continues from there.
func (m *monitor) save(g *Group, mark missingMark, passed time.Duration) listWrite {
	mark.ObservedSeconds += int64(passed / time.Second)
	return m.replace(g, mark, putJSON(g.markKey(&mark.Machine), mark))
}

// forget removes a machine that has been missing for as long as the policy says.
func (m *monitor) forget(g *Group, missing Machine, mark missingMark, policy Policy) listWrite {
	return m.write(g, &missing, func(t *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.whyNotForget(&missing) != "" || k.mark.GetModRevision() != mark.modified || !m.isTrusted() {
			return nil, nil
		}
		rule, err := t.get(g.missingPolicyKey())
		if err != nil || string(rule.GetValue()) != encodeJSON(policy.forMissing()) {
			return nil, err
		}
		t.trim()
		why := fmt.Sprintf("missing for %v", time.Duration(policy.ForgetAfterSeconds)*time.Second)
		return g.forgets(t, &missing, "forget-after", why, m.now())
	}, "a missing machine is forgotten")
}
