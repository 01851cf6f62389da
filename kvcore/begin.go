package kvcore

import (
	"errors"
	"maps"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// forcedKey, in bucket meta, holds the end of the log at Force, 8 bytes big-endian.
var forcedKey = []byte("coorddForced")

// Bootstrap writes the first state of a new cluster: its members and configuration at the
// given log position. The state is durable when Bootstrap returns.
func (s *Store) Bootstrap(term uint64, index uint64, cs *raftpb.ConfState, members []*coordpb.Member) error {
	return s.begin(members, func() {
		s.beginEntry(index, term)
		s.setConfState(cs)
	})
}

// begin writes the first state of a store: its members, and what rest changes.
func (s *Store) begin(members []*coordpb.Member, rest func()) error {
	if applied, _ := s.Applied(); applied != 0 || s.ConfState() != nil || len(s.Members()) > 0 {
		return errors.New("kvcore: the store is not new")
	}
	return s.commitOutsideLog(func() {
		for _, m := range members {
			s.putMember(proto.CloneOf(m))
		}
		rest()
	})
}

// Join writes the first state of a member that joins a cluster: the members to contact
// until the leader sends a snapshot. The store has no applied entry and no configuration
// yet. The state is durable when Join returns.
func (s *Store) Join(members []*coordpb.Member) error { return s.begin(members, func() {}) }

// Force makes self the only member, a voter, and marks all others as removed, in one
// durable write that does not change Applied. last is the end of the log. Configuration
// changes up to last came from the old cluster and are rejected when applied. Force also
// makes the epoch due: without some acknowledged writes, revisions may have gone back.
func (s *Store) Force(self *coordpb.Member, last uint64) error {
	return s.commitOutsideLog(func() {
		for _, m := range s.Members() {
			if m.Id != self.Id {
				s.removeMember(m.Id)
			}
		}
		s.queue(backend.MembersRemoved, memberKey(self.Id), nil)
		c := s.nextCluster()
		c.removed = maps.Clone(c.removed)
		delete(c.removed, self.Id)
		c.forced, c.epochDue = last, last
		self = proto.CloneOf(self)
		self.IsLearner = false
		s.putMember(self)
		s.setConfState(&raftpb.ConfState{Voters: []uint64{self.Id}, AutoLeave: new(false)})
		s.queue(backend.Meta, forcedKey, words(last))
		s.queue(backend.Meta, epochDueKey, words(last))
	})
}

// commitOutsideLog applies changes that no entry has, and makes them durable.
func (s *Store) commitOutsideLog(apply func()) error {
	s.mu.Lock()
	apply()
	s.publish()
	s.mu.Unlock()
	_, err := s.Flush()
	return err
}
