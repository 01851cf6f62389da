package datatool

import (
	"fmt"
	"os"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// DataDir is the data directory of a member. Its methods change nothing, and fail while the member runs.
type DataDir struct {
	Data string // --data-dir
	WAL  string // --wal-dir; empty: within Data
}

func (d DataDir) layout() datadir.Layout { return datadir.Layout{Data: d.Data, WAL: d.WAL} }

// DatabaseFile returns the path of the store's bbolt file.
func (d DataDir) DatabaseFile() string { return d.layout().Store() }

// SightingsAside returns a sentence for each directory aside-* whose machine had seen another cluster and was waiting. It
// skips what it cannot read, and also works while a member runs.
func (d DataDir) SightingsAside() (sentences []string) {
	dirs, _ := d.layout().Aside(disk.OSReading())
	for _, dir := range dirs {
		if s, err := datadir.SightingsIn(disk.OSReading(), dir); err == nil && len(s.Seen) > 0 {
			sentences = append(sentences, fmt.Sprintf("%s records that %v", dir, s.Seen[0]))
		}
	}
	return sentences
}

// whileLocked runs read while it keeps a member away from its directory. If path does not exist, the error begins with missing.
func (d DataDir) whileLocked(path, missing string, read func() error) error {
	lock, err := d.layout().LockForReading()
	if err != nil {
		return err
	}
	defer lock.Close() // it protected only reads
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("%s: %w", missing, err)
	}
	return read()
}

// Report is the result of [DataDir.Check].
type Report struct {
	Whole               bool // nothing is damaged or missing
	Log, Store          Part
	ClusterID, MemberID uint64 // 0 if the log does not say
	// The log has the entries from FirstIndex to LastIndex, before any damage.
	FirstIndex, LastIndex uint64
	TornBytes             int64 // of an interrupted write at the end of the log; the next start removes them
	// HasContents says whether the store could be read. If so, it has the entries up to AppliedIndex, and Revision.
	HasContents  bool
	AppliedIndex uint64
	Revision     int64
	Meaning      string // what the state of the data means for the member
	Remedy       string // what to do; may be empty
}

// Part is the log or the store.
type Part struct {
	State   string // "whole", "damaged" or "missing"
	File    string // path of a file, or of the part's directory
	Offset  int64  // bytes, of the first damage in File; -1 if the problem has no offset
	Problem string
}

func newPart(p damage.Part) Part {
	return Part{State: string(p.State), File: p.File, Offset: p.Offset, Problem: p.Problem}
}

// Whole reports whether the part is neither damaged nor missing.
func (p Part) Whole() bool { return p.State == string(damage.Whole) }

// String says what is wrong, and where.
func (p Part) String() string {
	return (&damage.Part{State: damage.State(p.State), File: p.File, Offset: p.Offset, Problem: p.Problem}).String()
}

// Check reads the whole log and store. Damage is not an error: an error means that there is no result.
func (d DataDir) Check() (*Report, error) {
	var found *damage.Report
	err := d.whileLocked(d.Data, "no data to check, see --data-dir", func() (err error) {
		found, err = damage.Examine(d.layout())
		return err
	})
	if err != nil {
		return nil, err
	}
	r := &Report{
		Whole: found.Diagnosis() == damage.Sound, Log: newPart(found.Log), Store: newPart(found.Store),
		ClusterID: found.Identity.Cluster, MemberID: found.Identity.Member,
		FirstIndex: found.Begin.Index + 1, LastIndex: found.End.Index, TornBytes: found.Torn,
		Meaning: found.Meaning(), Remedy: found.Remedy(),
	}
	if c := found.Contents; c != nil {
		r.HasContents, r.AppliedIndex, r.Revision = true, c.Index, c.Revision
	}
	return r, nil
}

// IsDiskFull reports whether err says that a file system has no space left, or that a quota on it is used up.
func IsDiskFull(err error) bool { return disk.IsFull(err) }
