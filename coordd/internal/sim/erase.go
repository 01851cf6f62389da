package sim

import (
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// erase loses the data of a machine, and starts it again with the same settings, while no other machine can tell it that
// it has run before. Such a member must not vote: it does not know what it has acknowledged. The simulation erases only
// one member, and only if nobody removes others, because a majority must remain.
func erase(f fault, m *machine) {
	w := m.world
	if m.observing == nil {
		isErased := func(m *machine) bool { return m.erased }
		if w.config.membership || w.config.members < 3 || slices.ContainsFunc(w.machines, isErased) || !w.isKnown(m) {
			return
		}
		m.erased = true
	}
	m.wipe()
	w.after(f.length/2, m.start)
	f.atEnd(w.network.isolate(m.id))
}

// wipe ends the process and gives the machine an empty disk.
func (m *machine) wipe() {
	m.crash()
	m.disk, m.stores = disk.NewMemory(), map[string]backend.Backend{}
	m.world.counts["erased"]++
}

// isKnown reports whether all members know the log of one. A member that has never heard of it would take its empty successor
// for a founder, and the two would be a new cluster.
func (w *world) isKnown(m *machine) bool {
	return !slices.ContainsFunc(w.machines, func(o *machine) bool { return o.observing == nil && !o.knows(m) })
}

// knows reports whether this machine knows the log of a member.
func (m *machine) knows(other *machine) bool {
	return m.node != nil && m.recordOf(other.id).GetLogId() != 0
}

// recordOf returns what the machine's store says about a member, or nil.
func (m *machine) recordOf(id uint64) *coordpb.Member { return member.ByID(m.store.Members(), id) }

// remembered reports whether another member can tell this one, which has no data, that it has run before. If nobody
// can be reached, it starts like a founder.
func (m *machine) remembered() bool {
	return slices.ContainsFunc(m.world.machines, func(o *machine) bool {
		return o != m && !o.hung && m.linkedTo(o) && o.knows(m)
	})
}

// publish records the log of this process's member, as a starting member does.
func (m *machine) publish(p *process) {
	for name := m.record().Name; m.recordOf(m.id).GetLogId() != m.logID || m.recordOf(m.id).GetName() != name; {
		m.nodeFor(p).propose(&coordpb.MemberPublishRequest{Id: m.id, Name: name, LogId: m.logID})
		p.sleep(100 * time.Millisecond)
	}
}

// foreignLogs reports whether two members know different logs, and so refuse each other. That also holds for the last messages
// of a process that has ended.
func foreignLogs(a, b *machine) bool {
	return a.observing == nil && b.observing == nil && a.store != nil && b.store != nil && a.logs().Differ(b.logs()) != 0
}

func (m *machine) logs() member.Logs { return member.KnownLogs(m.store.Members(), m.id, m.logID) }
