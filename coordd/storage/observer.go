package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// An observer has a copy of the store but is not a member of the cluster. It has no log: its source, a member or another
// observer, sends every committed entry after the last one in the copy.
//
//	<data-dir>/observer/lock
//	<data-dir>/observer/<cluster-id>/  the copy, in the files of package snap
//
// Without --data-dir, the copy is in memory. A machine of --join has its copy where a member has its store.

// ErrNoSource says that no source of an observer answers.
var ErrNoSource = errors.New("coordd: no source of --observe answers")

// openCopy opens the observer's copy of the cluster that its sources belong to.
func (s *Storage) openCopy() error {
	cluster, err := s.askMembers(context.Background(), member.At(s.Observe), func(*coordpb.MembersResponse) error { return nil })
	if err != nil {
		return fmt.Errorf("%w; give the peer URLs of members, not their client URLs: %w", ErrNoSource, err)
	}
	s.ClusterID, s.MemberID = cluster.ClusterId, member.RandomID()
	if s.InMemory {
		s.FS = disk.NewVolatile()
	}
	root := filepath.Join(s.Dir.Data, "observer")
	if err := s.lockDir(root, filepath.Join(root, "lock")); err != nil {
		return err
	}
	if s.Snaps, err = snap.Open(s.FS, filepath.Join(root, strconv.FormatUint(s.ClusterID, 16))); err != nil {
		return err
	}
	s.Store, err = s.installer().OpenCopy(cluster.Members, s.Logger)
	return err
}

// openJoinedCopy opens the copy of an observer that may become a member.
func (s *Storage) openJoinedCopy() (err error) {
	s.MemberID = member.RandomID()
	if s.Store, err = s.installer().OpenCopy(nil, s.Logger); err != nil { // a new copy gets the members from its source
		return err
	}
	if s.Force {
		return s.forceCopy()
	}
	if s.Observe = s.OthersListed(); len(s.Observe) == 0 {
		s.Observe = s.Join // its copy and the calls of the members name other sources
	}
	return nil
}

// DropCopy makes the next start of an observer get a new copy.
func (s *Storage) DropCopy() error {
	if s.InMemory {
		return nil
	}
	return os.Remove(s.Snaps.Store())
}

// With Config.Join, the cluster decides what this machine does in it. A machine without data searches its cluster first:
// see package firststart. Then it is an observer, and a member while the cluster wants its vote. Each change ends with
// ErrNewRole, and the next Open takes the new role from the data directory.

// Settle creates the data of a machine that joins a running cluster, or founds one if that is nil.
func (s *Storage) Settle(running *coordpb.MembersResponse) error {
	if running == nil {
		first := datadir.Beginning
		self := &coordpb.Member{Id: member.RandomID(), Name: s.Name, PeerUrls: s.PeerURLs}
		s.Logger.Info("this machine starts a new cluster; the others join it", "member", fmt.Sprintf("%x", self.Id))
		if err := s.installer().Write(func(store *kvcore.Store) error { return store.Found(first.Term, first.Index, self) }); err != nil {
			return err
		}
		id := datadir.Identity{Cluster: member.RandomID(), Member: self.Id}
		return datadir.CreateLog(s.FS, s.Dir.Log(), id, first, wal.Defaults())
	}
	s.Logger.Info("this machine joins a running cluster", "cluster", fmt.Sprintf("%x", running.GetClusterId()))
	return s.Dir.BecomeObserver(s.FS, running.GetClusterId())
}

// Admitted returns the ID with which the cluster has made this observer a learner; 0 if it has not. Such a learner has
// never run: a machine that lost the data of a member must not continue as that member. A copy may be too old to show that.
// So the cluster gives a learner the ID of the observer, which only this process has. 'member add' only knows the URLs.
func (s *Storage) Admitted() uint64 {
	for _, m := range s.Store.Members() {
		added := !m.GetKept() && len(m.GetClientUrls()) == 0 && member.ShareURL(m.GetPeerUrls(), s.PeerURLs)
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
		return s.Dir.BecomeObserver(s.FS, s.ClusterID)
	}
	id := s.Admitted()
	if id == 0 {
		return nil // the cluster has changed its mind
	}
	index, term := s.Store.Applied()
	return s.becomeMember(id, wal.Position{Index: index, Term: term})
}

func (s *Storage) becomeMember(id uint64, last wal.Position) error {
	return s.Dir.BecomeMember(s.FS, datadir.Identity{Cluster: s.ClusterID, Member: id}, last, wal.Defaults())
}
