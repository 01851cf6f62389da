package storage

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/proto/coordpb"
)

// Equal flags give a restored member and an empty one equal IDs and equal logs, so Raft takes their different stores for the same.
// They tell each other apart by the epoch, which a restored cluster raises and an empty one does not.

// IsAtBeginning reports whether the store is still the one that this member has restored, or has derived from its flags.
func (s *Storage) IsAtBeginning() bool {
	if s.Observes() || s.Recovered.LastIndex() != datadir.Beginning.Index {
		return false
	}

	applied, _ := s.Store.Applied()
	return applied == datadir.Beginning.Index
}

// CheckSameBeginning fails if this member is at its beginning, and the data of another one cannot continue from there.
func (s *Storage) CheckSameBeginning(other *coordpb.Machine) error {
	isRestored := s.Store.EpochDue()
	hasRaise := other.GetEpochIsDue() || other.GetEpoch() > s.epoch()
	lacksRaise := !hasRaise && other != nil && other.EpochIsDue != nil
	isBehind := other.GetRevision() != 0 && other.GetRevision() < s.Store.Revision()

	switch {
	case !s.IsAtBeginning():
		return nil
	case isRestored && (lacksRaise || isBehind):
		return fmt.Errorf("coordd: the other members have not begun with the backup of this one, so it keeps the data in %s, and ends. "+
			"To serve the backup, stop all members, and restore each one with the same release and a new --initial-cluster-token. "+
			"To give it up for the data of %s, run `%s`, and start this member", s.Dir.Data, other.GetName(), s.moveAside(time.Now()))
	case !isRestored && hasRaise && !s.WasWrittenTo():
		return fmt.Errorf("coordd: this member has begun empty before it could reach %s, which was restored or has raised the epoch. "+
			"Nothing was written to this member. Run `%s`, and start it again: it then fetches the data of the others",
			other.GetName(), s.moveAside(time.Now()))
	}
	return nil
}
