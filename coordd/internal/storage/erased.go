package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/recipes/input"
)

// If a cluster has grown from one member, the flags of that member name no other one. Without its data, it has nobody to ask, and
// founds a second cluster. Only the calls of the other members show the mistake.

// BeganEmpty reports whether this member has founded its cluster alone, and was neither restored nor forced.
func (s *Storage) BeganEmpty() (bool, error) {
	if s.ClusterID != member.ClusterID([]uint64{s.MemberID}) { // the note would be that of an earlier member in this directory
		return false, nil
	}
	return s.Dir.HasNote(s.FS, datadir.BeganEmpty)
}

// WasWrittenTo reports whether the store has ever had a key other than its first epoch, or has a lease, a user or a role.
func (s *Storage) WasWrittenTo() bool {
	users := s.Store.Auth()
	return s.Store.HasHadKeys() || s.Store.Leases().Len() > 0 || len(users.Users()) > 0 || len(users.Roles()) > 0
}

// StopErased records that the member at peerURL knows this running one with other data, so that every later Open fails. It returns
// the reason for which this member must end.
func (s *Storage) StopErased(peerURL string, cluster uint64) error {
	seen := identity.Sighting{Kind: identity.Erased, At: time.Now(), Where: peerURL, Cluster: cluster}
	return errors.Join(s.erasedError(seen), s.rememberWhileRunning(seen))
}

// checkNotErased refuses the data after StopErased, until an operator deletes the note BeganEmpty. No flag overrides that, because
// a flag may have been left in the settings.
func (s *Storage) checkNotErased() error {
	at := slices.IndexFunc(s.Sightings(), func(seen identity.Sighting) bool { return seen.Kind == identity.Erased })
	if at < 0 {
		return nil
	}
	beganEmpty, err := s.BeganEmpty()
	if err != nil {
		return err
	}
	if beganEmpty {
		return s.erasedError(s.Sightings()[at])
	}
	return s.forgetSightings()
}

// erasedError names the new flags before the move of the data: with the old ones, a restart would found a cluster again.
func (s *Storage) erasedError(seen identity.Sighting) error {
	initialCluster := s.Name + "=" + strings.Join(s.PeerURLs, ","+s.Name+"=") + ",peer-of-" + s.Name + "=" + seen.Where
	return fmt.Errorf("coordd: this member began empty beside its cluster, so it does not serve: %v. "+
		"If its disk is not mounted, or --data-dir is wrong, correct that. "+
		"If the other cluster has begun while this member's directory was missing, this is the real data: keep it. "+
		"If its data is lost, stop its service, and set `%s --initial-cluster %s` for one start, without --force-new-cluster. "+
		"Only then move its present data (revision %d) aside, and start it: `%s`. "+
		"To keep its present data and give up the other cluster, stop that cluster's members permanently, and delete the file %s. "+
		"See docs/guides/rebuild-member.md#the-first-member-has-lost-its-data",
		seen, damage.RebuildFlag, input.ShellWord(initialCluster), s.Store.Revision(), s.moveAside(seen.At), s.Dir.NotePath(datadir.BeganEmpty))
}
