package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// flushBytes bounds the applied data that a restore keeps only in memory.
	flushBytes = 32 << 20
	// compactLimit is the size of one step of a compaction.
	compactLimit = 64 << 10
)

// Opener makes a backend from the content of a base.
type Opener func(base io.Reader) (backend.Backend, error)

// BoltAt returns an Opener that copies the base to a file, durably.
func BoltAt(path string) Opener {
	return func(base io.Reader) (backend.Backend, error) {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return nil, err
		}
		_, err = io.Copy(f, base)
		if err := errors.Join(err, f.Sync(), f.Close(), disk.OS().SyncDir(filepath.Dir(path))); err != nil {
			return nil, err
		}
		return backend.AdoptBolt(path)
	}
}

// Restored describes the result of Restore.
type Restored struct {
	Range Range // that has the moment
	End   Range // the last one of its history
	// Open says that the moment is the last revision of the range. A copy that is longer by an instant may have more changes of
	// users, leases or limits with the same revision.
	Open    bool
	Avoided []error // why files were not used
}

// Restore returns the store at a moment. The store is flushed, and the caller closes it. Restore avoids files that cannot
// be read if others lead to the same moment. Otherwise it fails with [ErrNoPointInTime], which may be a [*ChoiceError]. The
// directory may be pruned meanwhile. open may be called several times.
func (d Dir) Restore(m PointInTime, open Opener) (store *kvcore.Store, done Restored, err error) {
	errScan := d.whilePruned(func(all []*series) bool {
		store, done, err = d.restore(all, m, open)
		return err == nil
	})
	if choice, ok := errors.AsType[*ChoiceError](err); ok {
		d.countKeys(choice, open)
	}
	return store, done, errors.Join(errScan, err)
}

func (d Dir) restore(all []*series, m PointInTime, open Opener) (_ *kvcore.Store, done Restored, _ error) {
	for {
		p, err := planOf(all, m)
		if choice, ok := errors.AsType[*ChoiceError](err); ok && m == (PointInTime{}) {
			if last := d.withoutParents(choice.Candidates); len(last) == 1 {
				p, err = last[0].plan, nil
			}
		}
		if err != nil {
			return nil, Restored{}, errors.Join(append(done.Avoided, err)...)
		}
		if damaged := d.forgetDamaged(p.within.series, slices.Concat(p.whole, p.partly)); len(damaged) > 0 {
			done.Avoided = append(done.Avoided, damaged...)
			continue
		}
		done.Range, done.Open = p.within, m.Revision == p.within.LastRevision
		for _, r := range rangesOf(ends(all)) {
			if r.series.history == p.within.series.history {
				done.End = r
			}
		}
		store, err := d.reach(p, m, open)
		return store, done, err
	}
}

// withoutParents returns the candidates that no other one continues: its cluster was restored from their last revision, after
// their end.
func (d Dir) withoutParents(all []Candidate) (left []Candidate) {
	points := make([]*coordv1.Point, len(all))
	for i, c := range all {
		s := c.Range.series
		points[i] = d.pointAt(s, s.newest.to) // without it, a person chooses
	}
	for i, c := range all {
		isChild := func(other *coordv1.Point) bool {
			parent := other.GetParent()
			return parent != nil && parent.GetRevision() == points[i].GetRevision() && parent.GetRevisionHash() == points[i].GetRevisionHash() &&
				parent.GetTimeMillis() >= c.Range.LastTime.UnixMilli()
		}
		if !slices.ContainsFunc(points, isChild) {
			left = append(left, c)
		}
	}
	return left
}

// maxCounted bounds the trial restores for a ChoiceError.
const maxCounted = 10

// countKeys counts the keys of the last candidates. One that cannot be restored says why when it is chosen.
func (d Dir) countKeys(choice *ChoiceError, open Opener) {
	for i := max(len(choice.Candidates)-maxCounted, 0); i < len(choice.Candidates); i++ {
		c := &choice.Candidates[i]
		store, err := d.reach(c.plan, choice.Moment, open)
		if err != nil {
			continue
		}
		all, err := store.Range(context.Background(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
		if errors.Join(err, store.Close()) == nil {
			c.Keys = all.GetCount()
		}
	}
}

// reach carries out a plan. A revision lasts until the next one, and only applying an entry shows whether it writes that. So a
// first pass goes too far.
func (d Dir) reach(p plan, m PointInTime, open Opener) (*kvcore.Store, error) {
	first := &replayer{untilTime: m.Time, beyondRevision: m.Revision}
	if err := d.replay(first, p, open); err != nil || m.Revision == 0 || first.store.Revision() == m.Revision {
		return first.store, err
	}
	second := new(replayer)
	if first.revisionBefore == m.Revision {
		second.beforeEntry, _ = first.store.Applied()
	} else { // one entry has written both
		second.lastRevision = m.Revision
	}
	if err := first.store.Close(); err != nil {
		return nil, err
	}
	err := d.replay(second, p, open)
	return second.store, err
}

// replay applies the files of a plan. After an error, r has no store.
func (d Dir) replay(r *replayer, p plan, open Opener) error {
	err := d.read(p.whole[0], func(c content) error { return r.open(c, open) })
	if err != nil {
		r.store = nil
		return err
	}
	if err := d.applySteps(r, p); err != nil {
		err = errors.Join(err, r.store.Close())
		r.store = nil
		return err
	}
	return nil
}

// applySteps applies the files of a plan that follow its base.
func (d Dir) applySteps(r *replayer, p plan) error {
	for _, f := range p.whole[1:] {
		if err := d.read(f, r.apply); err != nil {
			return err
		}
	}
	r.partly = true
	if len(p.partly) > 0 {
		if err := d.read(p.partly[0], r.apply); err != nil {
			return err
		}
	}
	return r.finish()
}

// replayer applies files to a store.
type replayer struct {
	store *kvcore.Store
	// Once partly is set, the first of these that is not zero ends a log.
	partly         bool
	untilTime      time.Time // before the first entry with a later one
	beforeEntry    uint64
	beyondRevision int64 // after the entry that writes a later one
	lastRevision   int64 // within the entry that writes it

	revisionBefore int64 // the last entry
}

// errReached ends the reading of a log.
var errReached = errors.New("backup: the moment is reached")

func (r *replayer) open(base content, open Opener) error {
	b, err := open(base.body)
	if err != nil {
		return fmt.Errorf("backup: copy %s: %w", base.path(), err)
	}
	if r.store, err = kvcore.Open(b, kvcore.Options{LastRevision: r.lastRevision}); err != nil {
		return errors.Join(fmt.Errorf("backup: open %s: %w", base.path(), err), b.Close())
	}
	if index, _ := r.store.Applied(); index != base.to || r.store.Revision() != base.revision {
		return errors.Join(base.damaged("it ends at entry %d and revision %d", index, r.store.Revision()), r.store.Close())
	}
	return nil
}

// apply applies a log or a delta, and compares the store with that of the cluster before and after.
func (r *replayer) apply(c content) (err error) {
	if own, err := r.store.LinkAt(c.from); err == nil && own.Chain != c.chain {
		return c.damaged("it does not continue the files before it")
	}
	if applied, _ := r.store.Applied(); c.kind == kindLog {
		err = c.entries(applied, r.applyEntry)
	} else if _, err = r.store.Flush(); err == nil {
		err = r.store.Merge(c.body)
	}
	switch {
	case errors.Is(err, errReached):
		return nil
	case errors.Is(err, ErrDamaged):
		return err
	case err != nil:
		return fmt.Errorf("backup: apply %s: %w; use a coordctl that is at least as new as the cluster", c.path(), err)
	}
	if index, _ := r.store.Applied(); index != c.to || r.store.Revision() != c.revision || r.store.LastLink().Chain != c.end.GetChain() {
		return c.damaged("it leads to another state than the cluster had; use a coordctl that is at least as new as the cluster")
	}
	return nil
}

func (r *replayer) applyEntry(e *raftpb.Entry) error {
	if r.partly && (!r.untilTime.IsZero() && raftnode.TimeOf(e) > r.untilTime.UnixMilli() || e.GetIndex() == r.beforeEntry) {
		return errReached
	}
	r.revisionBefore = r.store.Revision()
	if err := raftnode.Replay(r.store, e); err != nil {
		return err
	}
	if now := r.store.Revision(); now == r.lastRevision || r.beyondRevision != 0 && now > r.beyondRevision {
		return errReached
	}
	for more := true; more || r.store.Unflushed() > flushBytes; { // the store must not grow beyond that of the cluster
		if r.store.Unflushed() > flushBytes {
			if _, err := r.store.Flush(); err != nil {
				return err
			}
		}
		_, more = r.store.CompactStep(compactLimit)
	}
	return nil
}

func (r *replayer) finish() error {
	revision := r.store.Revision()
	if _, err := r.store.TimeOf(revision); errors.Is(err, kvcore.ErrNoTime) && revision > 1 && !r.untilTime.IsZero() {
		return fmt.Errorf("%w %s: an earlier release or etcd wrote revision %d, so its time is not known; give a revision", ErrNoPointInTime, PointInTime{Time: r.untilTime}, revision)
	}
	_, err := r.store.Flush()
	return err
}
