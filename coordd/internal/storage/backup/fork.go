package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
)

// A cluster from a disk image has all IDs of the original. If its backup comes from the image too, it continues the same series,
// and a copy of both has two histories under one name. Only the entries tell them apart.

// errForked says that a series has two histories.
var errForked = errors.New("has two histories")

// fork is a pair of logs that have different entries with one index.
type fork struct {
	index uint64
	a, b  file
}

// separateForks takes the history ID from series that contradict each other, and cuts a series that contradicts itself.
func (d Dir) separateForks(all []*series) {
	for _, s := range all {
		d.cutAtFork(s)
	}
	var forked []string
	for i, s := range all {
		for _, other := range all[:i] {
			if s.history == other.history && d.contradict(s, other) {
				forked = append(forked, s.history)
			}
		}
	}
	for _, s := range all {
		if slices.Contains(forked, s.history) {
			s.history = s.dir
		}
	}
}

// cutAtFork makes a series forget the files from a fork on. So they are neither restored nor deleted.
func (d Dir) cutAtFork(s *series) {
	f, found := d.findFork(s.steps)
	if !found {
		return
	}
	s.forked = fmt.Errorf("%s %w, as after a start from a disk image: %s and %s contradict each other. "+
		"To restore one, copy the series, and delete there the files of the other; the times in their names tell them apart",
		s.dir, errForked, filepath.Base(f.a.path()), filepath.Base(f.b.path()))
	common := func(one file) bool {
		idle := one.kind == kindLog && one.from == one.to && !s.marksFirstBase(one) // only one history may have been idle until then
		return one.to < f.index && !idle
	}
	s.forget(slices.DeleteFunc(slices.Concat(s.bases, s.steps), common)...)
}

// contradict reports whether two series cannot have one history.
func (d Dir) contradict(a, b *series) bool {
	if a.newest.to > b.newest.to {
		a, b = b, a
	}
	if a.newest.to < b.newest.to && a.newest.millis > b.newest.millis { // the shorter one ends later
		return true
	}
	steps := slices.Concat(a.steps, b.steps)
	slices.SortStableFunc(steps, compareFrom)
	_, found := d.findFork(steps)
	return found
}

// findFork compares the logs that overlap, and returns the earliest difference. steps are sorted by from.
func (d Dir) findFork(steps []file) (first fork, found bool) {
	var furthest file
	var known []uint64 // the hashes of furthest, once they are needed
	for _, f := range steps {
		if found && f.from >= first.index {
			break
		}
		if f.kind != kindLog || f.from == f.to {
			continue
		}
		var hashes []uint64
		if f.from < furthest.to {
			if known == nil {
				known = d.entryHashes(furthest)
			}
			hashes = d.entryHashes(f)
			for i, hash := range hashes {
				index := f.from + 1 + uint64(i)
				if at := index - furthest.from - 1; at < uint64(len(known)) && known[at] != hash && (!found || index < first.index) {
					first, found = fork{index, furthest, f}, true
				}
			}
		}
		if f.to > furthest.to {
			furthest, known = f, hashes
		}
	}
	return first, found
}

// entryHashes returns a hash for each entry of a log. A log that cannot be read has none: it proves nothing, and those who need
// it report the error.
func (d Dir) entryHashes(log file) []uint64 {
	hashes := []uint64{}
	err := d.read(log, func(c content) error {
		return c.entries(0, func(e *raftpb.Entry) error {
			hashes = append(hashes, xxhash.Sum64(e.GetData())^e.GetTerm())
			return nil
		})
	})
	if err != nil {
		return hashes[:0]
	}
	return hashes
}
