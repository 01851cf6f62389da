package storage

import (
	"fmt"
	"math"
	"reflect"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
)

// loadSightings reads what earlier processes have seen. The data must be open, if there are any.
func (s *Storage) loadSightings() (err error) {
	if s.savedSightings, err = s.Dir.Sightings(s.FS); err != nil {
		return err
	}
	s.sightings = s.savedSightings
	// The machine has joined a cluster since, or has voted under a release that ignores sightings.
	if s.sightings.Member != s.MemberID || s.sightings.LastIndex < s.lastIndex() {
		s.sightings.Seen = nil
	}
	s.sightings.LastIndex = min(s.sightings.LastIndex, s.lastIndex()) // see rememberWhileRunning
	if !s.hasMovedToFlag() {
		s.sightings.StaleMovedTo = false
	}
	if !s.Force {
		s.sightings.RefusedForce = nil
	}
	return s.saveSightings()
}

func (s *Storage) lastIndex() uint64 {
	if s.Recovered == nil {
		return 0
	}
	return s.Recovered.LastIndex()
}

func (s *Storage) hasMovedToFlag() bool { return member.ShareAddress(s.MovedTo, s.PeerURLs) }

// Sightings returns what this machine has seen while it waited.
func (s *Storage) Sightings() identity.Sightings { return s.sightings.Seen }

// Remember makes sightings durable. If it fails, they still hold for this process, and the next call tries again.
func (s *Storage) Remember(saw identity.Sightings) error {
	if len(saw) > 0 {
		s.sightings.Seen = s.sightings.Seen.With(saw...)
		s.sightings.Member, s.sightings.LastIndex = s.MemberID, s.lastIndex()
		s.sightings.StaleMovedTo = s.hasMovedToFlag()
	}
	return s.saveSightings()
}

// Yield is Remember for a running member, so that the next Open waits. It returns the reason for which the member must end.
func (s *Storage) Yield(saw identity.Sightings) error {
	if err := s.rememberWhileRunning(saw...); err != nil {
		return err
	}
	return fmt.Errorf("%w: %v", ErrRestart, saw[0])
}

func (s *Storage) rememberWhileRunning(saw ...identity.Sighting) error {
	s.sightings.Seen = s.sightings.Seen.With(saw...)
	s.sightings.Member = s.MemberID
	s.sightings.LastIndex = math.MaxUint64 // the log grows until the member has stopped
	return s.saveSightings()
}

// forgetSightings is for a machine that may go on.
func (s *Storage) forgetSightings() error {
	s.sightings = datadir.Sightings{}
	return s.saveSightings()
}

// saveSightings writes the sightings if they have changed. If that fails, it leaves marks for the next process, and still fails.
func (s *Storage) saveSightings() error {
	if reflect.DeepEqual(s.sightings, s.savedSightings) {
		return nil
	}
	if err := s.Dir.SaveSightings(s.FS, s.sightings); err != nil {
		if s.Dir.MarkSightings(s.FS, s.sightings) == nil {
			return fmt.Errorf("this machine cannot store the details of what it has seen; repair its disk or free some space: %w", err)
		}
		return fmt.Errorf("this machine cannot store what it has seen of other machines; repair its disk or free some space before you restart it: %w", err)
	}
	s.savedSightings = s.sightings
	return nil
}

// mayRunAlone reports whether a machine that ran alone has only met an unrelated cluster. Then its list was the mistake.
func (s *Storage) mayRunAlone(seen identity.Sighting) bool {
	return seen.Kind == identity.OtherCluster && s.soleVoterCause() == identity.RanAlone
}

// checkSightingsWithoutJoin refuses a machine that has waited under --join, and now lacks that flag.
func (s *Storage) checkSightingsWithoutJoin() error {
	for _, seen := range s.Sightings() {
		if seen.Kind != identity.HasRun && !s.mayRunAlone(seen) { // checkNeverRan judges the first kind
			return fmt.Errorf("coordd: %v. Removing --join does not change that: give the flag again. %s", seen, s.Advise(seen))
		}
	}
	return nil
}
