package coordd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/rpc"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// followMembers keeps the peer connections in line with the stored member list, and ends this
// member when it is removed.
func (s *Server) followMembers() {
	for {
		changed := s.storage.store.Changed()
		s.connectMembers()
		if s.cfg.joins() && s.cfg.observes() && s.admitted() != 0 {
			s.log.Info("the cluster wants the vote of this machine; it becomes a member")
			s.failWith(errNewRole)
			return
		}
		if s.storage.store.Removed(s.storage.memberID) {
			s.awaitRemoval()
			return
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}

// connectMembers connects to the members. A removed one stays connected for one more election timeout,
// so that it still gets the messages that report its removal.
func (s *Server) connectMembers() {
	for _, m := range s.storage.store.Members() {
		if m.Id == s.storage.memberID {
			continue
		}
		if err := s.transport.Add(m.Id, m.PeerUrls); err != nil && !errors.Is(err, peer.ErrStopped) {
			s.log.Error("cannot add the connection to a member", "name", m.Name, "error", err)
		}
	}
	for _, id := range s.transport.Peers() {
		if s.storage.store.Removed(id) {
			time.AfterFunc(s.cfg.ElectionTimeout, func() { s.transport.Remove(id) })
		}
	}
}

// awaitRemoval ends this removed member once another member has the removal on disk. Until then it keeps
// voting: after a crash, the others may need its vote to commit the removal again. It turns clients
// away at once, because the leader does not answer it.
func (s *Server) awaitRemoval() {
	if s.cfg.joins() {
		s.log.Info("the cluster does not need the vote of this machine anymore; it becomes an observer")
	} else {
		s.log.Warn("this member was removed from the cluster; it exits when another member confirms that")
	}
	s.node.Retire()
	s.clients.stop(stopTimeout)
	for s.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(s.ctx, s.cfg.ElectionTimeout)
		if peer.IsRemoved(ctx, s.self, s.storage.store.Members()) {
			s.refused()
		}
		<-ctx.Done()
		cancel()
	}
}

// refused is called when another member reports that this one was removed. The member ends only
// after one more election timeout, because it may have to answer the client that asked it to remove
// itself.
func (s *Server) refused() {
	err := errNewRole
	if !s.cfg.joins() {
		err = removedError(&s.cfg, s.storage.memberID)
	}
	time.AfterFunc(s.cfg.ElectionTimeout, func() { s.failWith(err) })
}

// calledBy connects to a member that has called. This member may not know yet that the caller was
// added or has moved, and it must answer the caller to learn that.
func (s *Server) calledBy(id uint64, urls []string) {
	if err := s.transport.Called(id, urls); err != nil && s.ctx.Err() == nil {
		s.log.Warn("cannot connect to a member that contacted this one", "member", fmt.Sprintf("%x", id), "error", err)
	}
}

// hungUp is called when a member has broken off its stream. If the leader's process has ended, an
// election can start at once.
func (s *Server) hungUp(id uint64) {
	if s.node.Status().Leader == id && s.transport.Gone(s.ctx, id) {
		s.log.Warn("the leader's process ended", "member", fmt.Sprintf("%x", id))
		s.node.ReportGone(id)
	}
}

// peerURLs returns the URLs at which the others reach this member, from its own store.
func (s *Server) peerURLs() []string {
	return memberByID(s.storage.store.Members(), s.storage.memberID).GetPeerUrls()
}

// removedError tells the user why a removed member ends and what to do.
func removedError(cfg *Config, id uint64) error {
	return fmt.Errorf("coordd: member %x was removed from the cluster and cannot rejoin; to use %s again, delete %s, run 'member add', and start it with --initial-cluster-state existing",
		id, cfg.Name, cfg.dataDir())
}

// handOver transfers leadership to another voter before this member stops, so that the others need
// no election. It takes at most one election timeout.
func (s *Server) handOver() {
	if s.node == nil || !s.node.Status().IsLeader() || s.Err() != nil || len(s.storage.store.ConfState().GetVoters()) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.ElectionTimeout)
	defer cancel()
	to, err := rpc.Successor(ctx, s.node, s.mayLeadSince)
	if err == nil {
		err = s.node.TransferLeader(ctx, to)
	}
	if err != nil {
		s.log.Warn("cannot transfer leadership; the other members will elect a leader", "error", err)
		return
	}
	s.log.Info("transferred leadership", "to", fmt.Sprintf("%x", to))
}

// damaged reports whether a CORRUPT alarm is raised for this member. An alarm for member 0 does not
// count: it names no particular member.
func (s *Server) damaged(member uint64) bool {
	return s.storage.store.HasAlarm(pb.AlarmType_CORRUPT, member)
}

// yieldDamaged transfers leadership while this member's store is damaged: a leader sends its store to lagging
// followers.
func (s *Server) yieldDamaged(context.Context) {
	if s.damaged(s.storage.memberID) {
		s.handOver()
	}
}

// mayLeadSince returns since when a member has been connected, or zero if it is disconnected or
// must not lead.
func (s *Server) mayLeadSince(member uint64) time.Time {
	if s.damaged(member) {
		return time.Time{}
	}
	return s.transport.ActiveSince(member)
}
