package sim

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

const maxMachines = 8

// startAdmin starts an operator that adds, promotes and removes members.
func (w *world) startAdmin() {
	c := w.newClient(-1, "admin")
	w.spawn(func(p *process) {
		for {
			if p.sleep(between(c.random, time.Second, 20*time.Second)); w.healed {
				return
			}
			c.change(p)
		}
	})
}

// change makes one membership change. It keeps a quorum of the remaining members running:
// it removes a voter only while all members are up.
func (c *client) change(p *process) {
	w, members := c.world, c.world.oracle.model.Members
	learner, gone := uint64(0), uint64(0)
	up := 0
	for _, m := range w.machines {
		if w.oracle.model.Removed[m.id] && !m.left {
			gone = m.id
		} else if one := members[m.id]; one != nil && one.IsLearner {
			learner = m.id
		} else if one != nil && m.node != nil && !m.hung {
			up++
		}
	}
	switch {
	case gone != 0: // its removal got no answer
		c.remove(p, gone)
	case learner != 0 && c.random.IntN(3) > 0:
		c.reconfigure(p, c.leader(), &pb.MemberPromoteRequest{ID: learner})
	case learner != 0:
		c.remove(p, learner)
	case len(members) > 3 && up == len(members) || len(members) > 1 && up == len(members) && c.random.IntN(4) == 0:
		c.remove(p, c.memberBut(0))
	case len(w.machines) < maxMachines:
		id := uint64(len(w.machines)) + 1
		c.reconfigure(p, c.leader(), &coordpb.MemberAddRequest{Member: memberOf(id, c.random.IntN(4) > 0)})
	}
	w.follow()
}

// remove removes a member. It stops the member's machine after a remaining member has
// acknowledged the removal.
func (c *client) remove(p *process, id uint64) {
	r := c.reconfigure(p, c.world.machines[c.memberBut(id)-1], &pb.MemberRemoveRequest{ID: id})
	if outcomeOf(r.Err) == "done" && c.world.oracle.model.Removed[id] {
		p.sleep(between(c.random, 0, 5*time.Second))
		c.world.machines[id-1].leave()
	}
}

// memberBut returns any member except id.
func (c *client) memberBut(id uint64) uint64 {
	for {
		if m := c.anyMachine(); m.id != id && c.world.oracle.model.Members[m.id] != nil {
			return m.id
		}
	}
}

func (c *client) reconfigure(p *process, m *machine, req proto.Message) kvcore.Result {
	r := c.call(p, m, func(n taskNode) kvcore.Result { return n.reconfigure(req) })
	c.check(string(req.ProtoReflect().Descriptor().Name()), r, 0)
	return r
}

// follow starts the machine of an added member.
func (w *world) follow() {
	if w.oracle.model.Members[uint64(len(w.machines))+1] != nil {
		m := w.addMachine()
		w.after(between(m.random, 0, 3*time.Second), m.start)
	}
}

// leave stops a machine permanently.
func (m *machine) leave() {
	m.left = true
	m.crash()
}
