package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/coordd/coordd/proto/coordv1"
)

// Pruned says what Prune did.
type Pruned struct {
	Deleted int `json:"deleted"` // files that were too old
	Joined  int `json:"joined"`  // logs that are now part of a larger one
	// Kept has the directories of the series that are too old, except the one that ends last. Their last state stays.
	Kept []string `json:"kept,omitempty"`
}

// Prune deletes the files that are older than keep and that a later base replaces. Equal IDs do not prove that, so the last state
// of each series stays. With a keep of 0 it deletes no moment. It joins the logs of each hour that ended more than an hour ago.
// It reads a file before it relies on it, and may be interrupted at any moment.
func (d Dir) Prune(now time.Time, keep time.Duration) (Pruned, error) {
	done, errDelete := d.expire(now, keep)
	all, err := d.scanBegun()
	if err != nil {
		return done, err
	}
	t := &pruner{Dir: d, Pruned: done, joinBefore: now.Add(-time.Hour).Truncate(time.Hour)}
	for _, s := range all {
		err = errors.Join(err, t.joinHours(s), t.joinIdle(s), s.forked)
	}
	if err != nil {
		err = fmt.Errorf("backup: prune: %w", err)
	}
	return t.Pruned, errors.Join(errDelete, err)
}

// expire is the part of Prune that deletes. It needs no space.
func (d Dir) expire(now time.Time, keep time.Duration) (Pruned, error) {
	all, err := d.scan()
	if err != nil || keep == 0 {
		return Pruned{}, err
	}
	all = byEnd(begun(all))
	t := &pruner{Dir: d, oldest: now.Add(-keep)}
	for _, s := range all {
		if s != all[len(all)-1] && !slices.ContainsFunc(slices.Concat(s.bases, s.steps), t.needs) {
			t.Kept = append(t.Kept, s.dir)
		}
		for _, part := range d.connectedParts(s) {
			err = errors.Join(err, t.deleteBeginning(part))
		}
	}
	if err != nil {
		err = fmt.Errorf("backup: prune: %w", err)
	}
	return t.Pruned, err
}

type pruner struct {
	Dir
	Pruned
	oldest     time.Time // moment that must remain
	joinBefore time.Time
}

func (t *pruner) needs(f file) bool { return f.time().After(t.oldest) }

// remove deletes files of a series durably, and counts them.
func (t *pruner) remove(s *series, files []file, count *int) error {
	if len(files) == 0 {
		return nil
	}
	for _, f := range files {
		if err := t.FS.Remove(f.path()); err != nil && !errors.Is(err, fs.ErrNotExist) { // another Prune may run
			return err
		}
	}
	*count += len(files)
	s.forget(files...)
	return t.FS.SyncDir(s.dir)
}

// deleteBefore deletes the files that end before an entry. Bases go first: without its logs, a base would look like a gap.
func (t *pruner) deleteBefore(s *series, index uint64) error {
	for _, files := range [][]file{s.bases, s.steps} {
		old := slices.DeleteFunc(slices.Clone(files), func(f file) bool { return f.to >= index })
		if err := t.remove(s, old, &t.Deleted); err != nil {
			return err
		}
	}
	return nil
}

// deleteBeginning deletes everything before the last base that is old enough, and that the logs have reached.
func (t *pruner) deleteBeginning(s *series) error {
	for i, base := range slices.Backward(s.bases) {
		if t.needs(base) || !slices.ContainsFunc(s.steps, func(f file) bool { return f.from <= base.to && f.to >= base.to }) {
			continue
		}
		if slices.ContainsFunc(slices.Concat(s.bases, s.steps), func(f file) bool { return f.to < base.to && t.needs(f) }) {
			continue // the clock was behind at this base
		}
		if i == 0 && !slices.ContainsFunc(s.steps, func(f file) bool { return f.to < base.to }) {
			return nil
		}
		if err := t.read(base, nil); err != nil {
			return err
		}
		return t.deleteBefore(s, base.to)
	}
	return nil
}

func (t *pruner) joinHours(s *series) (err error) {
	for _, p := range s.paths() {
		for p = p[1:]; len(p) > 0; {
			hour := p[0].time().Truncate(time.Hour)
			n := slices.IndexFunc(p, func(f file) bool { return f.kind != kindLog || !f.time().Truncate(time.Hour).Equal(hour) })
			if n < 0 {
				n = len(p)
			}
			if n > 0 && hour.Before(t.joinBefore) {
				err = errors.Join(err, t.join(s, p[:n]))
			}
			p = p[max(n, 1):]
		}
	}
	return err
}

// joinIdle deletes an empty log if a later log begins at the same entry. The empty log of a first base stays.
func (t *pruner) joinIdle(s *series) error {
	var superseded []file
	for i, f := range s.steps[:max(len(s.steps)-1, 0)] {
		if f.from != f.to || s.marksFirstBase(f) || !f.time().Before(t.joinBefore) {
			continue
		}
		if next := s.steps[i+1]; next.from == f.from && next.kind == kindLog && t.read(next, nil) == nil {
			superseded = append(superseded, f)
		}
	}
	return t.remove(s, superseded, &t.Joined)
}

// join replaces consecutive logs, and all others within them, with one.
func (t *pruner) join(s *series, logs path) (err error) {
	joined := logs.last()
	joined.from = logs[0].from
	var within []file
	for _, f := range s.stepsFrom(joined.from) {
		if f.from >= joined.to {
			break
		}
		if f.to <= joined.to && f.to > joined.from && f != joined {
			within = append(within, f)
		}
	}
	switch {
	case len(within) == 0:
		return nil
	case len(logs) == 1: // an earlier Prune was interrupted
		err = t.read(joined, nil)
	default:
		err = t.read(logs[0], func(first content) error { return t.writeJoined(first, logs) })
	}
	if err != nil {
		return err
	}
	return t.remove(s, within, &t.Joined)
}

// writeJoined writes the entries of consecutive logs into one, which begins like the first.
func (t *pruner) writeJoined(first content, logs path) error {
	p, err := t.begin(first.dir, kindLog, first.from, first.chain)
	if err != nil {
		return err
	}
	defer p.Abort()
	w, end := bufio.NewWriterSize(p, 1<<20), &coordv1.Point{}
	for _, f := range logs {
		err := t.read(f, func(c content) error {
			if c.from == end.GetIndex() && c.chain != end.GetChain() {
				return c.damaged("it does not continue the files before it")
			}
			after := end.GetIndex()
			end = c.end
			return c.entries(after, func(e *raftpb.Entry) error {
				_, err := protodelim.MarshalTo(w, e)
				return err
			})
		})
		if err != nil {
			return err
		}
	}
	_ = w.Flush() // finish returns the error
	_, err = p.finish(end)
	return err
}
