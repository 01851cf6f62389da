package sim

import (
	"context"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// keepAlive renews leases through a machine's Renewer, as a client's stream does. It reports whether all got an answer.
func (c *client) keepAlive(p *process, m *machine, ids ...int64) (answered bool) {
	w := c.world
	sent := w.now
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()

	renewals := make([]*etcdapi.Renewal, len(ids))
	r := c.call(p, m, func(n taskNode) kvcore.Result {
		for i, id := range ids {
			renewals[i] = m.renewer.Start(ctx, id)
		}
		for _, renewal := range renewals {
			if err := n.await(ctx, renewal.Done); err != nil {
				return kvcore.Result{Err: err}
			}
		}
		return kvcore.Result{}
	})
	if r.Err != nil {
		w.note("keepalive "+outcomeOf(r.Err), uint64(c.id))
		return false
	}

	answered = true
	for i, renewal := range renewals {
		w.note("keepalive "+outcomeOf(renewal.Err), uint64(c.id))
		if renewal.Err != nil {
			answered = false
			continue
		}
		c.renewed(ids[i], renewal.TTLSeconds, sent)
	}
	return answered
}

// renewed checks the answer to a renewal that was sent at the given time. A TTL of 0 means that the
// lease does not exist.
func (c *client) renewed(id, ttlSeconds int64, sent time.Duration) {
	w := c.world
	if ttlSeconds > 0 {
		w.oracle.promise(id, ttlSeconds, sent)
	} else if _, ended := w.oracle.ended[id]; !ended {
		w.violate("client %d is told that lease %x is no more, but it is", c.id, id)
	}
}

// newRenewer returns the Renewer of a new process.
func (m *machine) newRenewer() *etcdapi.Renewer {
	return &etcdapi.Renewer{Go: func(task func(etcdapi.AskLeader)) {
		m.task(func(p *process) { task(m.nodeFor(p).askLeaderToRenew) })
	}}
}

// askLeaderToRenew is the AskLeader of a simulated member. It tries once, and gives up when the leader changes.
func (n taskNode) askLeaderToRenew(request func() *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	m, leader, r := n.machine, n.Status().Leader, request()
	if r == nil {
		return nil, nil //nolint:nilnil // see AskLeader
	}
	if leader == 0 {
		return nil, raftnode.ErrNoLeader
	}
	if leader == m.id {
		return n.renewAsLeader(r)
	}
	if m.random.IntN(8) == 0 {
		r = &coordpb.LeaseRenewRequest{Id: r.GetId()} // what a leader of an earlier release understands
	}

	var response *coordpb.LeaseRenewResponse
	var err error
	var ended, answered bool
	m.task(func(p *process) {
		answered = m.ask(p, m.world.machine(leader), func(n taskNode) { response, err = n.renewAsLeader(r) })
		ended = true
	})
	m.await(n.process, func() bool { return ended || n.Status().Leader != leader })
	if !answered {
		return nil, errLost
	}
	return response, err
}

func (n taskNode) renewAsLeader(r *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	m := n.machine
	if len(r.GetIds()) > 1 {
		m.world.counts["batches of renewals"]++
	}
	if r.GetMayWrite() {
		m.world.counts["late renewals"]++
	}

	leases := etcdapi.LeaderLeases{Node: n, Table: m.store.Leases(), Now: m.now, Await: n.await}
	return leases.Renew(context.Background(), r)
}
