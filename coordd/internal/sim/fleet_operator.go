package sim

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// operator counts what an operator would know who keeps the same number of voters. This operator replaces a voter that is
// lost or was silent for long enough, as fast as the fleet does, and never gives up another vote. Machines lose their
// data only while that cluster keeps its quorum. So the fleet must keep its own.
type operator struct {
	owed      int                 // voters that the operator has rightly removed, or not added yet
	downtimes map[uint64]downtime // by member
	// A change may take effect long after a leader has proposed it. leaving has the members whose removal was right at
	// that time, and voting those that were to get a vote.
	leaving, voting map[uint64]bool
	changed         uint64        // the last entry that changed the members
	struck          time.Duration // when a machine last lost its data
}

// downtime tells how often and when a member last did not answer a leader.
type downtime struct {
	times int
	last  time.Duration
}

const (
	quorumsLost = "quorums lost that an operator would have kept"
	// maxPerCheck is the most silence that one check of a leader may count.
	maxPerCheck = 4 * time.Second
	// decisionTime is how long a leader may take to execute a step that it has chosen.
	decisionTime = 30 * time.Second
)

// isLost reports whether no machine has the data of a member.
func (w *world) isLost(id uint64) bool {
	m := w.machines[id%sites-1]
	return m.left || m.id != id
}

// replaces reports whether the operator may be replacing a member.
func (f *fleet) replaces(id uint64) bool {
	s := f.downtimes[id]
	return f.world.isLost(id) || f.leaving[id] || time.Duration(s.times)*maxPerCheck > f.wait && f.world.now-s.last < decisionTime
}

// survives reports whether the operator's cluster keeps its quorum if a machine loses its data now.
func (f *fleet) survives(victim *machine) bool {
	w := f.world
	members, missing := w.oracle.model.Members, f.owed
	if members[victim.id] == nil {
		return true
	}
	for _, m := range w.machines {
		// Until a voter knows of a change, it needs a quorum of the voters before.
		if members[m.id] != nil && !m.left && m.durable < f.changed {
			return false
		}
	}
	if members[victim.id].IsLearner && !f.voting[victim.id] && w.now-f.struck > decisionTime {
		return true
	}
	for id := range members {
		if id == victim.id || f.replaces(id) {
			missing++
		}
	}
	return missing <= f.voters/2
}

// applied follows a request that may have changed the members.
func (f *fleet) applied(req proto.Message) {
	w := f.world
	switch r := req.(type) {
	case *coordpb.MemberAddRequest:
	case *pb.MemberPromoteRequest:
		w.counts["votes given"]++
		f.owed = max(0, f.owed-1)
	case *pb.MemberRemoveRequest:
		if f.replaces(r.ID) {
			f.owed = min(f.owed+1, max(0, f.voters-len(w.oracle.model.ConfState().GetVoters())))
		}
	default:
		return
	}
	f.changed = w.oracle.last()
	f.checkQuorum()
}

// checkQuorum reports a violation if half of the voters will never return.
func (f *fleet) checkQuorum() {
	w := f.world
	voters := w.oracle.model.ConfState().GetVoters()
	if left := slices.DeleteFunc(slices.Clone(voters), w.isLost); len(left) <= len(voters)/2 {
		w.counts[quorumsLost]++
		w.violate("the fleet has lost a quorum that an operator would have kept: of the voters %v, only %v have their data", voters, left)
	}
}
