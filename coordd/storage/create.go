package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// AskTimeout limits a question to other machines. Some of them may be down.
	AskTimeout = time.Second
	// membersTimeout limits how long a member or observer waits until another one sends the member list.
	membersTimeout = 10 * time.Second
)

// bootstrap creates a new member. A member exists only once it has a log; after a crash before that, the
// next start creates the store again.
func (s *Storage) bootstrap() error {
	if err := s.checkNoStore(); err != nil {
		return err
	}
	cluster, first, err := s.findCluster()
	if err != nil {
		return err
	}
	return s.createMember(cluster, first)
}

// createMember creates the store of a new member, and then its log, which begins after first.
func (s *Storage) createMember(cluster *member.Cluster, first wal.Position) error {
	if err := s.installer().Create(cluster.Members, snap.Position(first)); err != nil {
		return fmt.Errorf("coordd: create the store: %w", err)
	}
	return datadir.CreateLog(s.FS, s.Dir.Log(), datadir.Identity{Cluster: cluster.ID, Member: cluster.Self}, first, wal.Defaults())
}

// checkNoStore refuses a store with data but without a log. It removes a store that a crash left
// unfinished.
func (s *Storage) checkNoStore() error {
	store, err := backend.OpenBolt(s.Snaps.Store())
	if err != nil {
		return err
	}
	used := isUsed(store)
	if err := store.Close(); err != nil {
		return fmt.Errorf("coordd: close the store: %w", err)
	}
	if used {
		return fmt.Errorf("coordd: %s contains a store, but %s contains no log. Without its log a member does not know its votes and must not run. Restore the log, or give its directory with --wal-dir. If the log is lost, add %s to the flags for one start: the member returns as a new one with the data of the others. Without others, restore a backup or this store with 'coordctl snapshot restore'", s.Dir.Snap(), s.Dir.Log(), damage.RebuildFlag)
	}
	return s.Snaps.RemoveStore()
}

// isUsed reports whether a store holds more than a new member's first write: then the member has
// run, or the store was restored, perhaps with nothing but users.
func isUsed(b backend.Backend) bool {
	r := b.Reader()
	defer r.Release()
	applied, _ := r.Applied()
	used := applied > datadir.Beginning.Index
	for bucket := range backend.Buckets {
		switch bucket {
		case backend.Meta, backend.Members, backend.Cluster: // the first write uses these
			continue
		}
		for range r.Ascend(bucket, nil, nil) {
			used = true
			break
		}
	}
	return used
}

// findCluster returns the cluster of a new member and the position where its log begins. In a new
// cluster, the member derives both. If the cluster runs already, the log begins empty, and the leader sends the
// store: only the others know whether the cluster began with a backup.
func (s *Storage) findCluster() (*member.Cluster, wal.Position, error) {
	if s.Existing {
		cluster, err := s.askToJoin()
		return cluster, wal.Position{}, err
	}
	cluster, err := member.Bootstrap(member.Config{
		Name:                     s.Name,
		InitialAdvertisePeerURLs: s.PeerURLs,
		InitialCluster:           s.InitialCluster,
		InitialClusterToken:      s.InitialClusterToken,
	})
	if err != nil {
		return nil, wal.Position{}, err
	}
	runs, err := s.checkNeverRun(cluster)
	if runs {
		return cluster, wal.Position{}, err
	}
	return cluster, datadir.Beginning, err
}

// checkNeverRun refuses to bootstrap a member that the others remember. It has lost entries that it
// acknowledged; with its vote the cluster could lose them too. It reports whether the cluster runs without the member.
func (s *Storage) checkNeverRun(cluster *member.Cluster) (runs bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), AskTimeout)
	defer cancel()
	self := peer.Self{ClusterID: cluster.ID, MemberID: cluster.Self, TLS: s.TLS}
	past, err := peer.HasRun(ctx, self, cluster.Members)
	if errors.Is(err, peer.ErrRemoved) {
		return false, fmt.Errorf("%w. If another member has replaced it since and lost its data, add %s to the flags for one start",
			s.RemovedError(cluster.Self), damage.RebuildFlag)
	}
	if err != nil {
		return false, err
	}
	if past.Witness != nil {
		return false, fmt.Errorf("coordd: member %x has run in this cluster before, according to %s, but this data directory does not contain its data. A member without its data must not vote. Restore the data, or give their directory with --data-dir. If they are lost, add %s to the flags for one start",
			cluster.Self, past.Witness.Name, damage.RebuildFlag)
	}
	return past.ClusterHasRun, nil
}

// askToJoin finds the cluster that --initial-cluster names, and this member's record in it. 'member
// add' has created that record with this member's peer URLs.
func (s *Storage) askToJoin() (*member.Cluster, error) {
	named, err := member.ParseInitialCluster(s.InitialCluster, s.InitialClusterToken)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(named, func(m *coordpb.Member) bool { return m.Name == s.Name })
	if at < 0 {
		return nil, fmt.Errorf("%w: --initial-cluster does not contain %q; list all members, including this one", ErrConfig, s.Name)
	}
	self := named[at]
	others := slices.DeleteFunc(slices.Clone(named), func(m *coordpb.Member) bool { return m == self })
	if len(others) == 0 {
		return nil, fmt.Errorf("%w: --initial-cluster has no other name than %s; list all members of the cluster to join, each with its own name", ErrConfig, self.Name)
	}
	answer, err := s.askMembers(context.Background(), others, func(r *coordpb.MembersResponse) error {
		return checkJoin(self, named, r.GetMembers())
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return nil, fmt.Errorf("coordd: cannot join: no other member in --initial-cluster answers; check that one runs, and its peer URL with http or https: %w", err)
	}
	if err != nil {
		return nil, err
	}
	record := answer.Members[member.IndexByURLs(answer.Members, self.PeerUrls)]
	return &member.Cluster{ID: answer.ClusterId, Self: record.Id, Members: answer.Members}, nil
}

// checkJoin compares --initial-cluster with the cluster's members.
func checkJoin(self *coordpb.Member, named, existing []*coordpb.Member) error {
	at := member.IndexByURLs(existing, self.PeerUrls)
	if other := slices.IndexFunc(existing, func(m *coordpb.Member) bool { return member.ShareURL(m.PeerUrls, self.PeerUrls) }); at < 0 && other >= 0 && len(self.PeerUrls) > 1 {
		return fmt.Errorf("coordd: cannot join: --initial-cluster has the name %s for %s, but a member at %s exists; give this one another name",
			self.Name, strings.Join(self.PeerUrls, " and "), strings.Join(existing[other].PeerUrls, ","))
	}
	if at < 0 {
		return fmt.Errorf("coordd: cannot join: the cluster has no member at %s; its members are %s: first run 'member add %s --peer-urls=%s'",
			strings.Join(self.PeerUrls, ","), member.Describe(existing), self.Name, strings.Join(self.PeerUrls, ","))
	}
	if record := existing[at]; len(record.ClientUrls) > 0 {
		return fmt.Errorf("coordd: member %x has run in this cluster before, but this data directory does not contain its data. A member without its data must not vote. Restore the data, or add %s to the flags for one start",
			record.Id, damage.RebuildFlag)
	}
	if len(named) != len(existing) {
		return fmt.Errorf("coordd: cannot join: member count is unequal: --initial-cluster has %d members, %s; the cluster has %d, %s: list the members of the cluster",
			len(named), member.Describe(named), len(existing), member.Describe(existing))
	}
	for _, m := range existing {
		if member.IndexByURLs(named, m.PeerUrls) < 0 {
			return fmt.Errorf("coordd: cannot join: unmatched member %x at %s: --initial-cluster has %s: use the peer URLs of the cluster",
				m.Id, strings.Join(m.PeerUrls, ","), member.Describe(named))
		}
	}
	return nil
}

// askMembers gets the member list from the first of others that answers and that accept allows. While
// none answers, it repeats the question: they may be starting too. It fails with [peer.ErrNoAnswer] or
// with the error of accept.
func (s *Storage) askMembers(
	ctx context.Context, others []*coordpb.Member, accept func(*coordpb.MembersResponse) error,
) (answer *coordpb.MembersResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	retry.Until(ctx, 100*time.Millisecond, func() bool {
		answer, err = peer.Members(ctx, s.TLS, others, accept)
		return !errors.Is(err, peer.ErrNoAnswer)
	})
	return answer, err
}
