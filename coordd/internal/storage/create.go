package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// AskTimeout limits a question to other machines. Some of them may be down.
	AskTimeout = time.Second
	// membersTimeout limits how long a member or observer waits until another one sends the member list.
	membersTimeout = 10 * time.Second
)

// bootstrap creates a new member. A member exists only once it has a log; after a crash before that, the
// next start creates the store again.
//
// In a new cluster, the member derives its store and the beginning of its log. If the cluster runs already, the log begins
// empty, and the leader sends a snapshot: only the others know whether the cluster began with a backup.
func (s *Storage) bootstrap() error {
	if err := s.openEmpty(); err != nil {
		return err
	}
	if s.Force { // there is nothing to force now, and at the next start the flag is a leftover
		if err := s.Dir.SetNote(s.FS, datadir.Forced); err != nil {
			return err
		}
	}
	if s.Existing {
		return s.join()
	}
	if err := s.checkSightingsWithoutJoin(); err != nil {
		return err
	}
	cluster, err := s.initialCluster()
	if err != nil {
		return err
	}
	first, err := s.checkNeverRan(cluster)
	if err != nil {
		return err
	}
	if first == datadir.Beginning {
		if s.FoundingRefusal != nil {
			return s.FoundingRefusal
		}
		s.warnOfDataAside()
	}
	if len(cluster.Members) > 1 { // each of them derives the first state, so it must not depend on other settings
		return s.createMember(cluster, first)
	}
	if err := s.Dir.SetNote(s.FS, datadir.BeganEmpty); err != nil {
		return err
	}
	if err := s.noteWritesEpoch(); err != nil {
		return err
	}
	err = s.found(func(store *kvcore.Store) error {
		return store.Bootstrap(first.Term, first.Index, member.ConfState(cluster.Members), cluster.Members)
	})
	if err != nil {
		return err
	}
	return s.createLog(cluster, first)
}

// initialCluster returns the cluster that the flags describe.
func (c *Config) initialCluster() (*member.Cluster, error) {
	return member.Bootstrap(member.Config{
		Name:                     c.Name,
		InitialAdvertisePeerURLs: c.PeerURLs,
		InitialCluster:           c.InitialCluster,
		InitialClusterToken:      c.InitialClusterToken,
	})
}

// checkNeverRan fails if another member remembers this one. It would have lost entries that it acknowledged; with its vote the
// cluster could lose them too. No answer counts as a no: when a cluster starts, no member answers. But a yes is stored, and holds
// until that member says no. The result is the position after which the log begins.
func (s *Storage) checkNeverRan(cluster *member.Cluster) (first wal.Position, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), AskTimeout)
	defer cancel()
	first, self := datadir.Beginning, peer.Self{ClusterID: cluster.ID, MemberID: cluster.Self, TLS: s.TLS}
	var denying []string           // peer URLs
	var refusing []*coordpb.Member // they run, with other IDs than the flags yield
	for a := range self.AskHasRun(ctx, cluster.Members) {
		saw := identity.Sightings{{Kind: identity.HasRun, At: time.Now(), Where: a.From.PeerUrls[0], Cluster: cluster.ID, Holders: a.From.PeerUrls}}
		switch {
		case errors.Is(a.Err, peer.ErrRemoved):
			err := fmt.Errorf("%w. If another member has replaced it since and lost its data, add %s to the flags for one start",
				s.RemovedError(cluster.Self), damage.RebuildFlag)
			return first, errors.Join(err, s.Remember(saw))
		case a.Response.GetHasRun():
			return first, errors.Join(hasRunError(cluster.Self, "according to "+a.From.Name), s.Remember(saw))
		case a.Response.GetClusterHasRun():
			first = wal.Position{}
		case status.Code(a.Err) == codes.FailedPrecondition:
			refusing = append(refusing, a.From)
		}
		if a.Err == nil {
			denying = append(denying, a.From.PeerUrls...)
		}
	}
	for _, seen := range s.Sightings() {
		if seen.Kind == identity.HasRun && seen.Cluster == cluster.ID && !member.ShareAddress(denying, []string{seen.Where}) {
			return first, fmt.Errorf("%w. To begin an empty cluster instead, erase the data of all members, and start that one first",
				hasRunError(cluster.Self, "because "+seen.String()))
		}
	}
	if err := s.checkNoOtherCluster(cluster, refusing); err != nil {
		return first, err
	}
	return first, s.forgetSightings()
}

// checkNoOtherCluster fails if one of the listed members answers for a cluster that has served, and that does not expect this
// member. The refusal is not stored: it may come from a wrong address, or from a cluster that is about to be replaced.
func (s *Storage) checkNoOtherCluster(cluster *member.Cluster, listed []*coordpb.Member) error {
	ctx, cancel := context.WithTimeout(context.Background(), AskTimeout)
	defer cancel()

	for _, a := range peer.Handshake(ctx, s.TLS, listed, &coordpb.MembersRequest{}) {
		other := a.Response
		if !hasServed(other.GetMembers(), other.GetMachine().GetRevision()) {
			continue
		}
		if other.GetClusterId() != cluster.ID {
			return s.otherClusterError(a.From, other)
		}
		// A rebuild has given that member another ID.
		if record := member.ByID(other.GetMembers(), cluster.Self); record == nil || len(record.GetClientUrls()) > 0 {
			return hasRunError(cluster.Self, "according to "+a.From.Name)
		}
	}
	return nil
}

func (s *Storage) otherClusterError(listed *coordpb.Member, other *coordpb.MembersResponse) error {
	join := fmt.Sprintf("To join that cluster, run 'coordctl member add %s --peer-urls=%s' there, and start this member with the settings that it prints",
		input.ShellWord(s.Name), input.ShellWord(strings.Join(s.PeerURLs, ",")))
	if at := member.IndexByURLs(other.GetMembers(), s.PeerURLs); at >= 0 {
		join = "That cluster has a member at this address. If it was restored, restore this member in the same way. " +
			"If the member was only just added, start it with --initial-cluster-state existing. " +
			"If it has lost its data, add " + damage.RebuildFlag + " to the flags for one start"
	}
	return fmt.Errorf("coordd: this member has no data, and does not begin an empty cluster: %s at %s answers for cluster %x, which has served. "+
		"Its members are %s. %s. To begin an empty cluster instead, stop %[1]s first, or correct --initial-cluster",
		listed.GetName(), strings.Join(listed.GetPeerUrls(), ","), other.GetClusterId(), member.Describe(other.GetMembers()), join)
}

func hasRunError(id uint64, evidence string) error {
	return fmt.Errorf("coordd: member %x has run in this cluster before, %s, but this data directory does not contain its data. "+
		"A member without its data must not vote. Restore the data, or give their directory with --data-dir. "+
		"If they are lost, add %s to the flags for one start", id, evidence, damage.RebuildFlag)
}

// found creates the store of a cluster that this machine starts alone. begin writes its first state.
func (s *Storage) found(begin func(*kvcore.Store) error) error {
	err := s.installer().Write(func(store *kvcore.Store) error {
		if err := begin(store); err != nil || s.RetentionSeconds == 0 {
			return err
		}
		s.Logger.Info("the new cluster compacts older history; 'coordctl retention' changes that", "retention", time.Duration(s.RetentionSeconds)*time.Second)
		return store.InitRetention(s.RetentionSeconds)
	})
	if err != nil {
		return fmt.Errorf("coordd: create the store: %w", err)
	}
	return nil
}

// createMember creates the store of a new member, and then its log, which begins after first.
func (s *Storage) createMember(cluster *member.Cluster, first wal.Position) error {
	if err := s.installer().Create(cluster.Members, first); err != nil {
		return fmt.Errorf("coordd: create the store: %w", err)
	}
	return s.createLog(cluster, first)
}

func (s *Storage) createLog(cluster *member.Cluster, first wal.Position) error {
	return datadir.CreateLog(s.FS, s.Dir.Log(), datadir.Identity{Cluster: cluster.ID, Member: cluster.Self}, first, s.logOptions())
}

// checkNoStore refuses a store with data but without a log. It removes a store that a crash left
// unfinished.
func (s *Storage) checkNoStore() error {
	matters := isUsed
	if s.Joins() { // it gets a new ID, so only records could be lost
		matters = hasRecords
	}
	used, err := s.storeIs(matters)
	if err != nil {
		return err
	}
	if used {
		return fmt.Errorf("coordd: %s contains a store, but %s contains no log. Without its log a member does not know its votes and must not run. Restore the log, or give its directory with --wal-dir. If the log is lost, add %s to the flags for one start: the member returns as a new one with the data of the others. Without others, restore a backup or this store with 'coordctl snapshot restore'", s.Dir.Snap(), s.Dir.Log(), damage.RebuildFlag)
	}
	return s.Snaps.RemoveStore()
}

// isUsed reports whether a store holds more than a new member's first write: then the member has
// run, or the store was restored, perhaps with nothing but users.
func isUsed(b backend.Backend) bool {
	applied, _ := b.Applied()
	return applied > datadir.Beginning.Index || hasRecords(b)
}

// hasRecords reports whether a store holds anything but its members and its first epoch.
func hasRecords(b backend.Backend) bool {
	r := b.Reader()
	defer r.Release()
	for bucket := range backend.Buckets {
		for _, record := range r.Ascend(bucket, nil, nil) {
			if bucket == backend.Key && kvcore.IsFirstEpoch(record) {
				continue
			}
			if bucket != backend.Meta && bucket != backend.Members && bucket != backend.Cluster { // the first write uses these
				return true
			}
		}
	}
	return false
}

// join creates a member of the running cluster that --initial-cluster names. 'member
// add' has created its record with this member's peer URLs.
func (s *Storage) join() error {
	named, err := member.ParseInitialCluster(s.InitialCluster, s.InitialClusterToken)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(named, func(m *coordpb.Member) bool { return m.Name == s.Name })
	if at < 0 {
		return fmt.Errorf("%w: --initial-cluster does not contain %q; list all members, including this one", ErrConfig, s.Name)
	}
	self := named[at]
	others := slices.DeleteFunc(slices.Clone(named), func(m *coordpb.Member) bool { return m == self })
	if len(others) == 0 {
		return fmt.Errorf("%w: --initial-cluster has no other name than %s; list all members of the cluster to join, each with its own name", ErrConfig, self.Name)
	}
	answer, err := s.askMembers(context.Background(), others, func(r *coordpb.MembersResponse) error {
		return checkJoin(self, named, r.GetMembers())
	})
	if errors.Is(err, peer.ErrNoAnswer) {
		return fmt.Errorf("coordd: cannot join: no other member in --initial-cluster answers; check that one runs, and its peer URL with http or https: %w", err)
	}
	if err != nil {
		return err
	}
	record := answer.Members[member.IndexByURLs(answer.Members, self.PeerUrls)]
	return s.createMember(&member.Cluster{ID: answer.ClusterId, Self: record.Id, Members: answer.Members}, wal.Position{})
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
	deadline := time.Now().Add(membersTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	const retryInterval = 100 * time.Millisecond
	retry.Until(ctx, retryInterval, func() bool {
		earlier := err
		answer, err = peer.Members(ctx, s.TLS, others, accept)
		if earlier != nil && errors.Is(err, peer.ErrNoAnswer) && !time.Now().Before(deadline) {
			err = earlier // the last attempt was cut short, and says less
		}
		return !errors.Is(err, peer.ErrNoAnswer)
	})
	return answer, err
}
