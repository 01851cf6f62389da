package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/input"
)

// Kubernetes' documentation restores a backup with only --data-dir, and then starts the member with its usual flags. Such data are
// those of a cluster of one member, which has the default name and peer URL.

// isFreshlyRestored reports whether the data come from a restore, and Raft has never written an entry to them.
func (s *Storage) isFreshlyRestored() bool {
	return s.Store.EpochDue() && s.Recovered.LastIndex() == datadir.Beginning.Index
}

// isUnnamed reports whether the cluster has only one member, with the default name and peer URL.
func (s *Storage) isUnnamed() bool {
	members := s.Store.Members()
	return len(members) == 1 && members[0].GetName() == member.DefaultName &&
		slices.Equal(members[0].GetPeerUrls(), []string{member.DefaultPeerURL})
}

// adoptFlags gives the record of a freshly restored, unnamed member the name and the peer URLs of the flags. Its IDs stay. It
// refuses flags that speak of other members: each of them may have been restored in the same way, and would serve a cluster of its own.
func (s *Storage) adoptFlags(stored *coordpb.Member) error {
	cluster, err := s.initialCluster()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if len(cluster.Members) > 1 || s.Existing {
		return s.restoredForOtherFlagsError(stored)
	}

	self := proto.CloneOf(stored)
	self.Name, self.PeerUrls = s.Name, cluster.Members[0].GetPeerUrls()
	if proto.Equal(self, stored) {
		return nil
	}
	if err := s.Store.Force(self, s.Recovered.LastIndex()); err != nil { // there is no other member and no entry to drop
		return fmt.Errorf("coordd: record the name and the peer URLs of the restored member: %w", err)
	}
	s.Logger.Info("the restored member takes its name and peer URLs from its flags", "name", self.Name, "urls", self.PeerUrls)
	return nil
}

func (s *Storage) restoredForOtherFlagsError(stored *coordpb.Member) error {
	return fmt.Errorf("coordd: the data in %s were restored for member %s of the cluster %s, but the flags say member %s at %s. "+
		"If the flags and --data-dir are right, %s",
		s.Dir.Data, stored.GetName(), member.Describe(s.Store.Members()), s.Name, strings.Join(s.PeerURLs, ","), s.adviseRestoreAgain())
}

// adviseRestoreAgain says how to restore the store of this member for its flags. The member does not know where the backup is.
func (s *Storage) adviseRestoreAgain() string {
	const page = "docs/guides/restore.md#restore-with-etcds-flags"
	if !s.ListsMembers { // a command for this member alone, pasted on each one, would make several clusters
		return "add --initial-cluster with all members of the cluster, even if this is the only one, and start it again. See " + page
	}

	now := time.Now()
	restore := []string{"coordctl", "snapshot", "restore", s.asideDir(now) + "/snap/db", "--skip-hash-check", "--data-dir", s.Dir.Data}
	if s.Dir.WAL != "" {
		restore = append(restore, "--wal-dir", s.Dir.WAL)
	}
	restore = append(restore, "--name", s.Name, "--initial-advertise-peer-urls", strings.Join(s.PeerURLs, ","),
		"--initial-cluster", s.InitialCluster, "--initial-cluster-token", s.InitialClusterToken)
	for i, word := range restore {
		restore[i] = input.ShellWord(word)
	}

	return fmt.Sprintf("stop the service, and restore the data again with these flags: `%s && %s`. "+
		"All members need the same backup and the same --initial-cluster, so first add any member that this list lacks. See %s",
		s.moveAside(now), strings.Join(restore, " "), page)
}

// CheckSameRestore keeps the snapshot of a leader from replacing freshly restored data, unless the leader's data come from a restore
// too. Members that begin empty have the same IDs as restored ones, but only a restored cluster raises the epoch before its first write.
func (s *Storage) CheckSameRestore(ctx context.Context, leader uint64) error {
	if s.Observes() || !s.isFreshlyRestored() {
		return nil
	}

	answers, _ := s.Network.Members(ctx, member.ByID(s.Store.Members(), leader).GetPeerUrls(), &coordpb.MembersRequest{})
	for _, answer := range answers {
		if other := answer.GetMachine(); other.GetId() == leader && other.GetEpoch() <= s.epoch() {
			return fmt.Errorf("coordd: the other members have not begun with the backup of this one, so it keeps the data in %s, "+
				"and ends. To serve the backup, stop all members, and restore each one with a new --initial-cluster-token. "+
				"To give it up for the data of %s, run `%s`, and start this member", s.Dir.Data, other.GetName(), s.moveAside(time.Now()))
		}
	}
	return nil
}
