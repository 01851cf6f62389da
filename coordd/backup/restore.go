package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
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

// Restore returns the store at a moment. The store is flushed, and the caller closes it. Restore avoids files that cannot
// be read if others lead to the same moment, and returns why. Otherwise it fails with [ErrNoMoment].
func (d Dir) Restore(m Moment, open Opener) (store *kvcore.Store, avoided []error, err error) {
	all, err := d.scanBegun()
	if err != nil {
		return nil, nil, err
	}
	for {
		p, err := planOf(all, m)
		if err != nil {
			return nil, nil, errors.Join(append(avoided, err)...)
		}
		if damaged := d.forgetDamaged(p.series, slices.Concat(p.whole, p.partly)); len(damaged) > 0 {
			avoided = append(avoided, damaged...)
			continue
		}
		store, err := d.replay(p, m, open)
		return store, avoided, err
	}
}

// replay carries out a plan.
func (d Dir) replay(p plan, m Moment, open Opener) (*kvcore.Store, error) {
	r := new(replayer)
	err := d.read(p.whole[0], func(c content) error { return r.open(c, open, m.Revision) })
	if err != nil {
		return nil, err
	}
	for _, f := range p.whole[1:] {
		if err == nil {
			err = d.read(f, r.apply)
		}
	}
	if r.until = m; err == nil && len(p.partly) > 0 {
		err = d.read(p.partly[0], r.apply)
	}
	if err == nil {
		err = r.finish()
	}
	if err != nil {
		return nil, errors.Join(err, r.store.Close())
	}
	return r.store, nil
}

// replayer applies files to a store.
type replayer struct {
	store *kvcore.Store
	until Moment
}

// errReached ends the reading of a log.
var errReached = errors.New("backup: the moment is reached")

func (r *replayer) open(base content, open Opener, lastRevision int64) error {
	b, err := open(base.body)
	if err != nil {
		return fmt.Errorf("backup: copy %s: %w", base.path(), err)
	}
	if r.store, err = kvcore.Open(b, kvcore.Options{LastRevision: lastRevision}); err != nil {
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
	if !r.until.Time.IsZero() && raftnode.TimeOf(e) > r.until.Time.UnixMilli() {
		return errReached
	}
	if err := raftnode.Replay(r.store, e); err != nil {
		return err
	}
	if r.store.Revision() == r.until.Revision {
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
	if _, err := r.store.TimeOf(revision); errors.Is(err, kvcore.ErrNoTime) && revision > 1 && !r.until.Time.IsZero() {
		return fmt.Errorf("%w %s: an earlier release or etcd wrote revision %d, so its time is not known; give a revision", ErrNoMoment, r.until, revision)
	}
	_, err := r.store.Flush()
	return err
}
