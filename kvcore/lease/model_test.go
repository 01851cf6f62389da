package lease_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore/lease"
)

// cluster is three tables that apply the same log, one of them as the leader, and a model
// of what clients were promised.
type cluster struct {
	*rand.Rand
	tables [3]*lease.Table
	leader int
	term   int
	now    time.Time
	log    []*proposal // proposed by the leader, in order, not applied yet

	ttls     map[lease.ID]int64     // current leases
	lives    map[lease.ID]uint64    // of the current leases
	granted  uint64                 // number of leases so far
	promised map[lease.ID]time.Time // earliest time when each lease may end
	latest   map[lease.ID]time.Time // when the leader ends each lease without a renewal; only leases it has seen
	keys     map[string]lease.ID    // attached keys
	ending   map[lease.ID]bool      // returned by Due in this leader's term
	due      []lease.Lease          // returned by Due; their expiry must still be proposed
	checking bool                   // checkpoints are being proposed
	ended    int
}

// proposal is an entry that may be applied or lost. done, if not nil, receives the result
// that the proposer sees. An entry reported as failed may still be applied.
type proposal struct {
	apply func(t *lease.Table)
	model func()
	done  func(applied bool)
}

func newCluster(seed uint64) *cluster {
	c := &cluster{
		Rand: rand.New(rand.NewPCG(seed, 0)), now: epoch, ttls: map[lease.ID]int64{}, promised: map[lease.ID]time.Time{},
		lives: map[lease.ID]uint64{}, keys: map[string]lease.ID{},
	}
	for i := range c.tables {
		c.tables[i] = lease.NewTable()
	}
	c.promote(0)
	return c
}

func (c *cluster) lead() *lease.Table { return c.tables[c.leader] }
func (c *cluster) id() lease.ID       { return lease.ID(1 + c.IntN(8)) }

func (c *cluster) promote(i int) {
	c.leader, c.latest, c.ending, c.due, c.checking = i, map[lease.ID]time.Time{}, map[lease.ID]bool{}, nil, false
	c.term++
	c.lead().Promote(c.now, 1)
	for id, ttl := range c.ttls {
		l, _ := c.lead().Lookup(id)
		if l.RemainingSeconds != 0 {
			ttl = l.RemainingSeconds
		}
		c.latest[id] = c.now.Add(time.Duration(ttl) * time.Second)
	}
}

func (c *cluster) propose(p *proposal) { c.log = append(c.log, p) }

// commit applies or loses the oldest proposal, or reports it as failed.
func (c *cluster) commit() {
	if len(c.log) == 0 {
		return
	}
	p := c.log[0]
	if p.done != nil && c.IntN(5) == 0 {
		done := p.done
		p.done = nil // the entry may still be applied
		done(false)
		return
	}
	c.log = c.log[1:]
	applied := p.done != nil || c.IntN(2) == 0
	if applied {
		c.apply(p)
	}
	if p.done != nil {
		p.done(applied)
	}
}

func (c *cluster) apply(p *proposal) {
	for _, t := range c.tables {
		p.apply(t)
	}
	if p.model != nil {
		p.model()
	}
}

// depose makes another member the leader, or the same one again. The old leader's pending
// proposals may be applied or lost.
func (c *cluster) depose() error {
	for _, p := range c.log {
		if c.IntN(2) == 0 {
			c.apply(p)
		}
	}
	c.log = nil
	old := c.lead()
	old.Demote()
	old.Checkpointed()
	if _, err := old.Renew(c.id(), c.now); !errors.Is(err, lease.ErrNotPromoted) {
		return fmt.Errorf("a demoted leader renewed a lease: %w", err)
	}
	if due := old.Due(c.now.Add(time.Hour), 9); len(due) > 0 {
		return fmt.Errorf("a demoted leader returned due leases %v", due)
	}
	c.promote(c.IntN(len(c.tables)))
	return nil
}

func (c *cluster) grant() {
	id, ttl := c.id(), 1+c.Int64N(60)
	if c.ttls[id] != 0 {
		return
	}
	c.granted++
	l := lease.Lease{ID: id, TTLSeconds: ttl, Life: c.granted}
	// Pending proposals may belong to an earlier lease with this ID.
	c.apply(&proposal{
		apply: func(t *lease.Table) { _ = t.Grant(l) },
		model: func() {
			c.ttls[id], c.lives[id], c.promised[id] = ttl, l.Life, c.now.Add(time.Duration(ttl)*time.Second)
		},
	})
}

func (c *cluster) revoked(id lease.ID) {
	delete(c.ttls, id)
	delete(c.lives, id)
	delete(c.promised, id)
	delete(c.latest, id)
	delete(c.ending, id)
	maps.DeleteFunc(c.keys, func(_ string, of lease.ID) bool { return of == id })
}

func (c *cluster) revoke() {
	id := c.id()
	c.propose(&proposal{apply: func(t *lease.Table) { t.Revoke(id) }, model: func() { c.revoked(id) }})
}

// attach attaches a key to a lease, or detaches it.
func (c *cluster) attach() {
	key, id := string(rune('a'+c.IntN(6))), c.id()
	if c.IntN(3) == 0 || c.ttls[id] == 0 {
		c.apply(&proposal{apply: func(t *lease.Table) { t.Attach(0, []byte(key)) }, model: func() { delete(c.keys, key) }})
		return
	}
	c.apply(&proposal{apply: func(t *lease.Table) { t.Attach(id, []byte(key)) }, model: func() { c.keys[key] = id }})
}

// look does what coordd does on a leader: it ends due leases and proposes checkpoints
// for others.
func (c *cluster) look() error {
	for id, ttl := range c.ttls {
		if _, known := c.latest[id]; !known {
			c.latest[id] = c.now.Add(time.Duration(ttl) * time.Second)
		}
	}
	most := 1 + c.IntN(9)
	due := c.lead().Due(c.now, most)
	for _, l := range due {
		id := l.ID
		switch {
		case c.ttls[id] == 0:
			return fmt.Errorf("lease %d is due, but does not exist", id)
		case c.ending[id]:
			return fmt.Errorf("lease %d is due for the second time", id)
		case c.now.Before(c.promised[id]):
			return fmt.Errorf("lease %d is due %v before the promised time", id, c.promised[id].Sub(c.now))
		}
		c.ending[id] = true
	}
	for id, at := range c.latest {
		if len(due) < most && !c.now.Before(at) && !c.ending[id] {
			return fmt.Errorf("lease %d is not due %v after its deadline", id, c.now.Sub(at))
		}
	}
	c.due = append(c.due, due...)
	c.expire()
	return c.checkpoint()
}

func (c *cluster) expire() {
	if len(c.due) == 0 {
		return
	}
	due := c.due
	c.due = nil
	c.propose(&proposal{
		apply: func(t *lease.Table) {
			for _, l := range due {
				if t.Has(l.ID, l.Life) {
					t.Revoke(l.ID)
				}
			}
		},
		model: func() {
			for _, l := range due {
				if c.lives[l.ID] == l.Life {
					c.ended++
					c.revoked(l.ID)
				}
			}
		},
		done: func(applied bool) {
			if !applied {
				c.due = append(c.due, due...)
			}
		},
	})
}

func (c *cluster) checkpoint() error {
	if c.checking {
		return nil
	}
	taken, leader := c.lead().Checkpoints(c.now, 1+c.IntN(4)), c.lead()
	if len(taken) == 0 {
		return nil
	}
	for _, l := range taken {
		if left := time.Duration(l.RemainingSeconds) * time.Second; c.now.Add(left).Before(c.promised[l.ID]) {
			return fmt.Errorf("the checkpoint of lease %d has %v, the client was promised %v", l.ID, left, c.promised[l.ID].Sub(c.now))
		}
	}
	c.checking = true
	c.propose(&proposal{
		apply: func(t *lease.Table) {
			for _, l := range taken {
				t.SetRemaining(l.ID, l.Life, l.RemainingSeconds)
			}
		},
		done: func(bool) {
			c.checking = false
			leader.Checkpointed()
		},
	})
	return nil
}

// keepAlive renews a lease as the lease service does for a client.
func (c *cluster) keepAlive() error {
	id, at, leader, term := c.id(), c.now, c.lead(), c.term
	ttl, err := leader.Renew(id, at)
	if errors.Is(err, lease.ErrNotFound) && (c.ttls[id] == 0 || c.ending[id]) {
		return nil
	}
	if err != nil || ttl != c.ttls[id] || c.ending[id] {
		return fmt.Errorf("Renew of lease %d (TTL %d s, due %t) = %d s, %w", id, c.ttls[id], c.ending[id], ttl, err)
	}
	until := at.Add(time.Duration(ttl) * time.Second)
	c.latest[id] = until
	promise := func() {
		if c.term == term && c.ttls[id] == ttl {
			c.promised[id] = until
		}
	}
	number, shortened, proposing := leader.Shortened(id)
	switch {
	case !shortened:
		promise()
	case proposing == nil:
		c.propose(&proposal{
			apply: func(t *lease.Table) { t.SetRemaining(id, 0, 0) },
			done: func(applied bool) {
				if !applied {
					return
				}
				leader.Restored(id, number)
				if _, shortened, _ := leader.Shortened(id); !shortened {
					promise()
				}
			},
		})
	}
	return nil
}

// replace resets a follower to the leader's state, as a snapshot does.
func (c *cluster) replace() {
	to, from := c.IntN(len(c.tables)), c.lead()
	if to == c.leader {
		return
	}
	var all []lease.Lease
	for _, id := range from.List() {
		l, _ := from.Lookup(id)
		all = append(all, l)
	}
	c.tables[to].Reset(all, c.keys)
}

// compare compares all tables with the model.
func (c *cluster) compare() error {
	for i, t := range c.tables {
		if got, want := t.List(), slices.Sorted(maps.Keys(c.ttls)); !slices.Equal(got, want) {
			return fmt.Errorf("table %d has leases %v, want %v", i, got, want)
		}
		for id, ttl := range c.ttls {
			var want []string
			for key, of := range c.keys {
				if of == id {
					want = append(want, key)
				}
			}
			slices.Sort(want)
			l, _ := t.Lookup(id)
			lead, _ := c.lead().Lookup(id)
			if got := t.Keys(id); !slices.Equal(got, want) || l != lead || l.TTLSeconds != ttl {
				return fmt.Errorf("table %d has lease %+v with keys %q, want %+v with %q", i, l, got, lead, want)
			}
		}
		for key := range "abcdef" {
			if key := string("abcdef"[key]); leaseOf(t, key) != c.keys[key] {
				return fmt.Errorf("table %d: key %s belongs to lease %d, want %d", i, key, leaseOf(t, key), c.keys[key])
			}
		}
	}
	for id, until := range c.promised {
		if left, err := c.lead().Remaining(id, c.now); err != nil || left < until.Sub(c.now) {
			return fmt.Errorf("lease %d has %v left, %v; the client was promised %v", id, left, err, until.Sub(c.now))
		}
	}
	return nil
}

func (c *cluster) step() error {
	switch n := c.IntN(100); {
	case n < 20:
		c.now = c.now.Add(time.Duration(c.IntN(3000)) * time.Millisecond)
		return c.look()
	case n < 45:
		c.commit()
	case n < 55:
		c.grant()
	case n < 57:
		c.revoke()
	case n < 75:
		return c.keepAlive()
	case n < 85:
		c.attach()
	case n < 86:
		c.replace()
	case n < 88:
		return c.depose()
	}
	return nil
}

// TestNoLeaseEndsEarly checks, with leader changes and lost proposals, that no lease ends
// before the time promised to a client, that the leader ends each lease on time, and that
// all tables are the same.
func TestNoLeaseEndsEarly(t *testing.T) {
	for seed := range testenv.Rounds[uint64](2, 20) {
		c := newCluster(seed)
		for i := range 5000 {
			if err := errors.Join(c.step(), c.compare()); err != nil {
				t.Fatalf("seed %d, step %d, %v: %v", seed, i, c.now.Sub(epoch), err)
			}
		}
		if c.ended < 20 {
			t.Errorf("seed %d: only %d leases expired, want at least 20", seed, c.ended)
		}
	}
}

// TestLeaseModelComplains checks that the model detects a broken promise, a lease that
// lives too long, and a key with the wrong lease.
func TestLeaseModelComplains(t *testing.T) {
	for name, spoil := range map[string]func(c *cluster){
		"promised more": func(c *cluster) {
			for id := range c.promised {
				c.promised[id] = c.promised[id].Add(time.Second)
			}
		},
		"ends sooner": func(c *cluster) {
			for id := range c.latest {
				c.latest[id] = c.now.Add(-time.Second)
			}
		},
		"another lease": func(c *cluster) { c.keys["a"] = 99 },
	} {
		c := newCluster(1)
		var err error
		for i := 0; i < 5000 && err == nil; i++ {
			if i == 1000 {
				spoil(c)
			}
			err = errors.Join(c.step(), c.compare())
		}
		if err == nil {
			t.Errorf("%s: the model did not report the error", name)
		}
	}
}
