package datatool

import (
	"cmp"
	"errors"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/backup"
	"github.com/coordd/coordd/coordd/internal/storage/restore"
)

// DefaultBumpRevision is how far a restore raises the revision by default.
const DefaultBumpRevision = 1_000_000_000

// RestoreConfig says what to restore, and for which member of a new cluster.
type RestoreConfig struct {
	Snapshot      string // the file, or the directory of a continuous backup
	SkipHashCheck bool   // accept a file without a checksum, or with a wrong one

	// BumpRevision is added to the revision; 0 means DefaultBumpRevision. A watch that has seen a write which the backup lacks
	// then ends as compacted. All members need the same value.
	BumpRevision uint64
	// MarkCompacted also compacts the history of the backup.
	MarkCompacted bool
	// KeepRevision turns both off. Watches of the old cluster then miss changes.
	KeepRevision bool

	// These mean the same as in coordd.Config. The directories must be empty or missing.
	DataDir, WALDir          string
	Name                     string
	InitialAdvertisePeerURLs []string
	InitialCluster           string
	InitialClusterToken      string
}

func (c *RestoreConfig) internal() restore.Config {
	bump := cmp.Or(c.BumpRevision, DefaultBumpRevision)
	if c.KeepRevision {
		bump = 0
	}

	return restore.Config{
		Snapshot: c.Snapshot, SkipHashCheck: c.SkipHashCheck, DataDir: c.DataDir, WALDir: c.WALDir,
		BumpRevision: bump, MarkCompacted: c.MarkCompacted,
		Config: member.Config{
			Name: c.Name, InitialAdvertisePeerURLs: c.InitialAdvertisePeerURLs,
			InitialCluster: c.InitialCluster, InitialClusterToken: c.InitialClusterToken,
		},
	}
}

// Restore creates a data directory from a snapshot of coordd or etcd. The directory is durable on return. Before that,
// and after a crash, coordd refuses to start on it.
func Restore(cfg RestoreConfig) error { return restore.Restore(cfg.internal()) }

// Restored says what [RestoreAt] did.
type Restored struct {
	Revision int64   // of the backup, before the raise
	End      Range   // the last range of the restored history
	Avoided  []error // why some files were not used
}

// PointError says that another point in time must be chosen.
type PointError struct {
	Err error
	// Instead is zero if the backup does not have the point. Otherwise the point is a revision that members could
	// restore differently, and Instead is the last time with that revision.
	Instead time.Time
}

func (e *PointError) Error() string { return e.Err.Error() }
func (e *PointError) Unwrap() error { return e.Err }

// RestoreAt is like [Restore] for a point in time of a continuous backup. It needs about as much memory as a member.
// The error may be a *[PointError].
func RestoreAt(cfg RestoreConfig, at PointInTime) (Restored, error) {
	revision, done, err := restore.Moment(cfg.internal(), backup.PointInTime(at))
	if open, ok := errors.AsType[*restore.OpenError](err); ok {
		return Restored{}, &PointError{Err: err, Instead: open.Range.LastTime}
	}
	if _, ambiguous := errors.AsType[*backup.ChoiceError](err); !ambiguous && errors.Is(err, backup.ErrNoPointInTime) {
		return Restored{}, &PointError{Err: err}
	}
	if err != nil {
		return Restored{}, err
	}
	return Restored{Revision: revision, End: newRange(done.End), Avoided: done.Avoided}, nil
}
