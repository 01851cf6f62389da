// Package damage reads all data of a member, finds what is damaged, and says what that
// means. It changes nothing.
//
// The log records what a member acknowledged and how it voted. If a part of the log is
// missing, the member must not continue: it could vote twice in a term, or help to commit
// entries without others that it has acknowledged. The store is only the result of the log,
// and the store of any other member can replace it.
package damage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// State is the condition of a part of the data.
type State string

// The states.
const (
	Whole   State = "whole"
	Damaged State = "damaged"
	Missing State = "missing"
)

// Part is the log or the store. If it is not whole, File and Problem say what is wrong.
type Part struct {
	State   State
	File    string // path of a file, or of the part's directory
	Offset  int64  // bytes, of the first damage in File; -1 if the problem has no offset
	Problem string
}

// Report is the result of Examine.
type Report struct {
	Log, Store Part
	// Identity is the owner of the log; zero if the log does not say.
	Identity datadir.Identity
	// Begin is the entry before the first one of the log, End is its last entry. Both cover only the
	// log up to the first damage.
	Begin, End wal.Position
	// Torn is the length, in bytes, of a torn write at the end of the log. The next start removes it.
	Torn int64
	// Contents is the content of the store. It is nil if the store is not whole, or if a
	// crash interrupted an installation that the next start must finish.
	Contents *kvcore.Contents
	// Rebuild is an unfinished rebuild; nil if there is none.
	Rebuild *datadir.Rebuild
}

// Diagnosis says what a member's data need.
type Diagnosis int

// The verdicts. NoData may mean that nothing is wrong or that everything is lost: only the
// other members know.
const (
	Sound     Diagnosis = iota
	Differs             // an alarm CORRUPT is active: the member needs another store
	StoreLost           // the member needs another store; its log and vote are intact
	LogLost             // a new member must replace this one
	NoData
)

// Diagnosis returns the result on the data.
func (r *Report) Diagnosis() Diagnosis {
	switch {
	case r.Log.State == Missing && r.Store.State == Missing && (r.Rebuild == nil || !r.Rebuild.LogVoid):
		return NoData
	case r.Log.State != Whole:
		return LogLost
	case r.Store.State != Whole:
		return StoreLost
	case r.Contents != nil && r.Contents.HasAlarm(pb.AlarmType_CORRUPT, r.Identity.Member):
		return Differs
	}
	return Sound
}

// Examine reads all data in a directory. No process may write to them meanwhile. Damage is
// not an error: an error means that Examine has no result.
func Examine(l datadir.Layout) (*Report, error) {
	r := &Report{
		Log:   Part{State: Whole, File: l.Log(), Offset: -1},
		Store: Part{State: Whole, File: l.Store(), Offset: -1},
	}
	var err error
	if r.Rebuild, err = l.InspectRebuild(); err != nil {
		return nil, err
	}
	if err = r.examineLog(l); err == nil {
		err = r.examineStore(l)
	}
	if err != nil {
		return nil, fmt.Errorf("damage: %w", err)
	}
	r.compare()
	return r, nil
}

func (r *Report) examineLog(l datadir.Layout) error {
	seen, err := wal.Inspect(disk.Dir(l.Log()), func(wal.Record) {})
	r.Begin, r.End, r.Torn = seen.Snapshot, seen.Last, seen.TornBytes
	if id, err := datadir.DecodeIdentity(seen.Metadata); err == nil {
		r.Identity = id
	} else if len(seen.Segments) > 0 {
		r.Log.set(Damaged, l.Log(), err.Error())
	}
	switch found, damaged := errors.AsType[*wal.Damage](err); {
	case damaged:
		r.Log = Part{Damaged, filepath.Join(l.Log(), found.File), found.Offset, found.What}
	case errors.Is(err, fs.ErrNotExist):
		r.Log.set(Missing, l.Log(), "there is no log")
	case unreadable(err):
		r.Log.set(Damaged, l.Log(), err.Error())
	default:
		return err
	}
	return nil
}

func (r *Report) examineStore(l datadir.Layout) error {
	snaps := &snap.Dir{FS: disk.OS(), Path: l.Snap()}
	pending, _ := snaps.Pending(r.Begin) // the next start installs it
	received := snaps.Received(r.Begin, pending)
	if _, err := os.Stat(l.Store()); errors.Is(err, fs.ErrNotExist) {
		if pending == snap.Whole {
			return r.noteDamage(received, snap.Verify(received))
		}
		r.Store.set(Missing, l.Store(), "there is no store")
		return nil
	}
	b, err := backend.OpenBoltReadOnly(l.Store())
	if err != nil {
		return r.noteDamage(l.Store(), err)
	}
	if index, _ := b.Applied(); index < r.Begin.Index && pending != snap.None {
		// A delta may be merged in part. Then the received file decides whether the store can be used.
		return errors.Join(r.noteDamage(received, snap.Verify(received)), b.Close())
	}
	if r.Contents, err = kvcore.Inspect(b); err != nil {
		r.Store.set(Damaged, l.Store(), err.Error())
	}
	return b.Close()
}

// noteDamage records err if it says that a file of the store is damaged, and returns it otherwise.
func (r *Report) noteDamage(name string, err error) error {
	if errors.Is(err, backend.ErrDamaged) || unreadable(err) {
		r.Store.set(Damaged, name, err.Error())
		return nil
	}
	return err
}

// compare finds damage that only the log and the store together show: each may lack its
// beginning or its end, and still look whole.
func (r *Report) compare() {
	c := r.Contents
	switch {
	case r.Log.State != Whole:
	case r.Rebuild != nil && r.Rebuild.LogVoid && r.Rebuild.Lost == r.Identity.Member:
		r.Log.set(Damaged, r.Log.File, "it must not be used any more: "+r.Rebuild.Why)
	case c == nil:
	case c.Index > r.End.Index:
		r.Log.set(Damaged, r.Log.File, fmt.Sprintf("it ends at entry %d, but the store has applied entry %d: the log lacks acknowledged entries", r.End.Index, c.Index))
	case c.Index < r.Begin.Index:
		r.Store.set(Missing, r.Store.File, fmt.Sprintf("it ends at entry %d, but the log begins behind entry %d: it is old", c.Index, r.Begin.Index))
	case !c.Removed(r.Identity.Member) && member.ByID(c.Members, r.Identity.Member) == nil:
		r.Store.set(Damaged, r.Store.File, fmt.Sprintf("it has no record of its own member %x, so the log in %s may be another member's", r.Identity.Member, r.Log.File))
	}
	if r.Log.State == Whole && r.Store.State != Whole && r.Torn > 0 {
		r.Log.set(Damaged, r.Log.File, fmt.Sprintf("it ended in %d bytes of a write that is not whole, and without the store nobody can tell whether that was acknowledged: %s cannot be used", r.Torn, r.Store.File))
	}
}

func (p *Part) set(s State, file, problem string) {
	*p = Part{State: s, File: file, Offset: -1, Problem: problem}
}

// unreadable reports whether err comes from a bad sector. The operator can fix other
// errors, such as missing permissions.
func unreadable(err error) bool { return errors.Is(err, syscall.EIO) }
