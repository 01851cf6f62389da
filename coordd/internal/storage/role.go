package storage

import (
	"fmt"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// With Config.Join, the cluster decides what this machine does in it. A machine without data searches its cluster first:
// see package bootstrap. Then it is an observer, and a member while the cluster wants its vote. Each change ends with
// ErrNewRole, and the next Open takes the new role from the data directory.

// Settle creates the data of a machine that joins a running cluster, or bootstraps one if that is nil.
func (s *Storage) Settle(running *coordpb.MembersResponse) error {
	if running == nil {
		first := datadir.Beginning
		self := &coordpb.Member{Id: member.RandomID(), Name: s.Name, PeerUrls: s.PeerURLs}
		s.Logger.Info("this machine starts a new cluster; the others join it", "member", fmt.Sprintf("%x", self.Id))
		s.warnOfDataAside()
		if err := s.found(func(store *kvcore.Store) error { return store.Found(first.Term, first.Index, self) }); err != nil {
			return err
		}
		id := datadir.Identity{Cluster: member.RandomID(), Member: self.Id}
		return datadir.CreateLog(s.FS, s.Dir.Log(), id, first, s.logOptions())
	}
	s.Logger.Info("this machine joins a running cluster", "cluster", fmt.Sprintf("%x", running.GetClusterId()))
	return s.Dir.BecomeObserver(s.FS, datadir.Observer{Cluster: running.GetClusterId()})
}

// Admitted returns the ID with which the cluster has made this observer a learner; 0 if it has not. Such a learner has
// never run: a machine that lost the data of a member must not continue as that member. A copy may be too old to show that.
// So the cluster gives a learner the ID of the observer, which only this process has. 'member add' only knows the URLs.
func (s *Storage) Admitted() uint64 {
	for _, m := range s.Store.Members() {
		added := !m.GetKept() && len(m.GetClientUrls()) == 0 && member.ShareAddress(m.GetPeerUrls(), s.PeerURLs)
		if m.GetIsLearner() && (m.GetId() == s.MemberID || added) {
			return m.GetId()
		}
	}
	return 0
}

// ChangeRole makes the next Open take the other role.
func (s *Storage) ChangeRole() error {
	if _, err := s.Store.Flush(); err != nil { // no log will have the entries of the store
		return err
	}
	if !s.Observes() {
		return s.becomeObserver(0)
	}
	id := s.Admitted()
	if id == 0 {
		return nil // the cluster has changed its mind
	}
	index, term := s.Store.Applied()
	return s.becomeMember(id, wal.Position{Index: index, Term: term})
}

// becomeObserver puts the log aside. next is the ID of the observer, or 0 for another one of this machine.
func (s *Storage) becomeObserver(next uint64) error {
	return s.Dir.BecomeObserver(s.FS, datadir.Observer{Cluster: s.ClusterID, Last: s.MemberID, Epoch: s.epoch(), Next: next})
}

// BecomeNewMachine makes the next start of an observer take an ID that shares nothing with its present one. It returns the reason
// for which the observer must end.
func (s *Storage) BecomeNewMachine() error {
	if err := s.becomeObserver(member.RandomID()); err != nil {
		return err
	}
	return fmt.Errorf("%w: this observer gets another ID", ErrRestart)
}

func (s *Storage) becomeMember(id uint64, last wal.Position) error {
	// A new member has run nowhere else, whatever its record says.
	if err := s.Dir.SaveAddress(s.FS, datadir.Address{Member: id, Proven: s.PeerURLs}); err != nil {
		return err
	}
	return s.Dir.BecomeMember(s.FS, datadir.Identity{Cluster: s.ClusterID, Member: id}, last, s.logOptions())
}

// RemoveQuarantinedLogs deletes the logs that the cluster has replaced: it has removed their member, and has its voters again. After a
// forced start or a restore, a log may have writes that the cluster lacks. Then the epoch differs, and the log stays.
func (s *Storage) RemoveQuarantinedLogs() error {
	logs, err := s.Dir.QuarantinedLogs(s.FS)
	if err != nil {
		return err
	}
	wanted := int(s.Store.VoterPolicy().GetVoters())
	replaced := s.votes() || wanted > 0 && len(s.Store.ConfState().GetVoters()) >= wanted
	for _, log := range logs {
		if !replaced || !s.Store.RemovedPermanently(log.Member) || s.Store.EpochDue() || s.epoch() != log.Epoch {
			continue
		}
		if err := s.Dir.RemoveQuarantinedLog(s.FS, log); err != nil {
			return fmt.Errorf("coordd: delete the log of member %x: %w", log.Member, err)
		}
	}
	return nil
}
