package storage

import (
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

// isFreshlyRestored reports whether the data come from a restore, and Raft had never written an entry to them before this start.
func (s *Storage) isFreshlyRestored() bool {
	return s.Store.EpochDue() && s.Recovered.LastIndex() == datadir.Beginning.Index
}

// isUnnamed reports whether the cluster has only one member, with the default name and peer URL.
func (s *Storage) isUnnamed() bool {
	members := s.Store.Members()
	return len(members) == 1 && members[0].GetName() == member.DefaultName &&
		slices.Equal(members[0].GetPeerUrls(), []string{member.DefaultPeerURL})
}

// checkRestoredAlone refuses a member that was restored as a cluster of one, if its flags list other members. Each of them may
// have been restored in the same way, and would serve a cluster of its own. An unnamed member adopts flags that list it alone.
func (s *Storage) checkRestoredAlone(stored *coordpb.Member) error {
	cluster, err := s.initialCluster()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if len(cluster.Members) > 1 {
		return fmt.Errorf("%w. Or, if the cluster is to have no other member, list only this one in --initial-cluster",
			s.restoredForOtherFlagsError(stored))
	}
	if !s.isUnnamed() {
		return s.checkFlagsAreOf(stored)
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
	var list string
	if s.ListsMembers {
		list = " of the cluster " + s.InitialCluster
	}

	return fmt.Errorf("coordd: the data in %s was restored for member %s of the cluster %s, but the flags say member %s at %s%s. "+
		"If the flags and --data-dir are right, %s",
		s.Dir.Data, stored.GetName(), member.Describe(s.Store.Members()), s.Name, strings.Join(s.PeerURLs, ","), list, s.adviseRestoreAgain())
}

// adviseRestoreAgain says how to restore the store of this member for its flags. The member does not know where the backup is.
func (s *Storage) adviseRestoreAgain() string {
	const page = "docs/guides/restore.md#restore-with-etcds-flags"
	if !s.ListsMembers { // a command for this member alone, pasted on each one, would make several clusters
		return "add --initial-cluster with all members of the cluster, even if this is the only one, and start it again. See " + page
	}

	now := time.Now()
	restore := []string{"coordctl", "snapshot", "restore", s.asideDir(now) + "/snap/db", "--skip-hash-check", "--data-dir", s.Dir.Data}
	restore = append(restore, "--bump-revision", "0") // the first restore has raised it, as on the other members
	if s.Dir.WAL != "" {
		restore = append(restore, "--wal-dir", s.Dir.WAL)
	}
	restore = append(restore, "--name", s.Name, "--initial-advertise-peer-urls", strings.Join(s.PeerURLs, ","),
		"--initial-cluster", s.InitialCluster, "--initial-cluster-token", s.InitialClusterToken)

	return fmt.Sprintf("stop the service, and restore the data again with these flags: `%s && %s`. "+
		"All members need the same backup and the same --initial-cluster, so first add any member that this list lacks. See %s",
		s.moveAside(now), input.ShellWords(restore...), page)
}
