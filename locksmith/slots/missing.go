package slots

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/human"
)

// The monitor keeps the list of machines true. A listed machine without a status is silent. If the store has been answering for long
// enough, so that a live agent would have reported, the monitor marks the machine as missing, and may later forget it.
//
// It reviews a copy of the fleet that may be behind. So each write reads the keys of its machine again, and does nothing if
// they have changed.

// review returns the writes that bring the lists of a snapshot up to date.
func (m *monitor) review(s *Snapshot) (due []monitorWrite) {
	c, heard, unsaved := s.census(), map[string]time.Time{}, map[int64]time.Time{}
	m.awaitReturns(c)
	if m.rollouts.Withdrawal != nil {
		m.withdraw = m.rollouts.Withdrawal(s)
	}

	for _, name := range c.names {
		g, view := m.fleet.sibling(name), s.Groups[name]
		entries := map[string]Machine{}

		// Remove the entries of machines that live on under another name or group.
		for _, entry := range view.Machines {
			entries[entry.path()], heard[entry.path()] = entry, m.heard[entry.path()]
			if !c.isAlive(&entry) && c.isSuperseded(&entry) {
				due = append(due, m.remove(g, entry))
			}
		}

		// List the machines whose entry is behind their status, as after a report to a full store.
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

// awaitReturns prolongs the grace after an outage while silent machines come back: how long that takes depends on the size of the
// fleet and of the store. Each machine counts once, so one whose agent keeps crashing does not hide the others.
func (m *monitor) awaitReturns(c *census) {
	if m.isTrusted() {
		clear(m.hasReturned)
		return
	}

	isSilent := map[string]bool{}
	for _, name := range c.names {
		for _, a := range c.absent(name) {
			isSilent[a.path()] = true
			if _, isKnown := m.hasReturned[a.path()]; !isKnown {
				m.hasReturned[a.path()] = false
			}
		}
	}

	for path, hasReturned := range m.hasReturned {
		if hasReturned || isSilent[path] {
			continue
		}
		m.hasReturned[path] = true
		if until := m.now().Add(returnGrace); until.After(m.trustedAt) {
			m.trustedAt = until
		}
	}
}

// reviewAbsent returns the writes that make the marks of a group agree with its absent machines. It fills unsaved.
func (m *monitor) reviewAbsent(g *Group, view *GroupView, absent []Absence, unsaved map[int64]time.Time) (due []monitorWrite) {
	isAbsent := map[string]bool{}
	period := time.Duration(view.Policy.ForgetAfterSeconds) * time.Second
	for _, a := range absent {
		isAbsent[a.path()] = true
		if !m.isTrusted() || m.now().Sub(m.heard[a.path()]) < minSilence {
			continue
		}
		if a.MayVanish() && !view.mustRemember(&a.Machine) {
			due = append(due, m.forgetEphemeral(g, a.Machine))
			continue
		}
		if !a.Missing {
			due = append(due, m.confirm(g, a.Machine))
			continue
		}

		// The mark says for how long earlier monitors have seen the machine missing. This one adds its own time now and then.
		mark := view.marks[a.path()]
		since, known := m.unsaved[mark.modified]
		if !known {
			since = m.now()
		}
		unsaved[mark.modified] = since
		passed, saved := m.now().Sub(since), time.Duration(mark.ObservedSeconds)*time.Second

		switch {
		case period == 0: // the group never forgets
		case saved+passed >= period && !view.mustRemember(&a.Machine):
			due = append(due, m.forget(g, a.Machine, mark, view.Policy))
		case saved < period && passed >= min(max(minSaveInterval, period/savesPerPeriod), maxSaveInterval):
			due = append(due, m.save(g, mark, passed))
		}
	}

	for path, mark := range view.marks {
		if !isAbsent[path] {
			due = append(due, m.replace(g, mark, clientv3.OpDelete(g.markKey(&mark.Machine))))
		}
	}
	return due
}

// mustRemember reports whether only an operator may forget a missing machine: it has failed, or later stages may wait for it.
func (v *GroupView) mustRemember(m *Machine) bool {
	isAwaited := m.Wanted != "" || m.Unhealthy
	return m.Failed || slices.ContainsFunc(v.Machines, func(later Machine) bool {
		mayWait := isAwaited || later.Wanted != ""
		return mayWait && later.Stage > m.Stage
	})
}

// write returns a change that commits what decide returns, if the keys of the machine stay as decide has seen them.
func (m *monitor) write(g *Group, of *Machine, decide func(*operation, *machineKeys) ([]clientv3.Op, error), done string) monitorWrite {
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
func (m *monitor) list(g *Group, alive Machine) monitorWrite {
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
func (m *monitor) remove(g *Group, old Machine) monitorWrite {
	return m.write(g, &old, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.status(&old) != nil || k.entry.modified != old.modified {
			return nil, nil
		}
		return []clientv3.Op{clientv3.OpDelete(g.entryKey(&old)), clientv3.OpDelete(g.markKey(&old))}, nil
	}, "")
}

// isStillAbsent reports whether the keys that a write has read confirm the review, and no outage has come between.
func (m *monitor) isStillAbsent(k *machineKeys, absent *Machine) bool {
	return k.whyNotForget(absent) == "" && m.isTrusted()
}

// confirm marks a silent machine as missing.
func (m *monitor) confirm(g *Group, silent Machine) monitorWrite {
	if alive := m.heard[silent.path()].Add(-statusTTL); alive.After(silent.Seen) {
		silent.Seen = alive.UTC()
	}
	return m.write(g, &silent, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if !m.isStillAbsent(k, &silent) || k.mark != nil {
			return nil, nil
		}
		return []clientv3.Op{putJSON(g.markKey(&silent), missingMark{Machine: silent})}, nil
	}, "a machine is missing")
}

// replace commits one write if a mark has not changed.
func (m *monitor) replace(g *Group, mark missingMark, op clientv3.Op) monitorWrite {
	return m.write(g, &mark.Machine, func(_ *operation, k *machineKeys) ([]clientv3.Op, error) {
		if k.mark.GetModRevision() != mark.modified {
			return nil, nil
		}
		return []clientv3.Op{op}, nil
	}, "")
}

// save adds to the time for which a machine has been missing, so that the next monitor continues from there.
func (m *monitor) save(g *Group, mark missingMark, passed time.Duration) monitorWrite {
	mark.ObservedSeconds += int64(passed / time.Second)
	return m.replace(g, mark, putJSON(g.markKey(&mark.Machine), mark))
}

// forget removes a machine that has been missing for as long as the policy says.
func (m *monitor) forget(g *Group, missing Machine, mark missingMark, policy Policy) monitorWrite {
	return m.write(g, &missing, func(t *operation, k *machineKeys) ([]clientv3.Op, error) {
		if !m.isStillAbsent(k, &missing) || k.mark.GetModRevision() != mark.modified {
			return nil, nil
		}

		// An operator may have changed the policy meanwhile.
		rule, err := t.get(g.missingPolicyKey())
		if err != nil || string(rule.GetValue()) != encodeJSON(policy.forMissing()) {
			return nil, err
		}

		t.trim()
		why := fmt.Sprintf("missing for %v", human.Duration(time.Duration(policy.ForgetAfterSeconds)*time.Second))
		return g.forgets(t, &missing, m.withdraw, "forget-after", why, m.now())
	}, "a missing machine is forgotten")
}

// forgetEphemeral removes a machine that comes and goes. It never gets a mark, so nobody is told that it is missing.
func (m *monitor) forgetEphemeral(g *Group, gone Machine) monitorWrite {
	return m.write(g, &gone, func(t *operation, k *machineKeys) ([]clientv3.Op, error) {
		if !m.isStillAbsent(k, &gone) {
			return nil, nil
		}
		t.trim()
		return g.forgets(t, &gone, m.withdraw, "machine.ephemeral", "it is gone", m.now())
	}, "")
}
