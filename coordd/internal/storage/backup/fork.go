package backup

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

// A cluster from a disk image has all IDs of the original, and earlier releases named a series only by its cluster ID. So a copy
// of two backups can have two histories under one name. Only the content of the files tells them apart.

// errForked says that a series has two histories.
var errForked = errors.New("has two histories")

// fork is a pair of files that contradict each other. They may differ from index on.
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
	if other, foreign := d.findForeignBase(s); foreign && (!found || other.b.to < f.index) {
		f, found = other, true
	}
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

// findForeignBase returns the first base that does not fit a log with its entry. The histories may differ from the base before it on.
func (d Dir) findForeignBase(s *series) (_ fork, found bool) {
	var agreed uint64
	for _, base := range s.bases {
		at := slices.IndexFunc(s.steps, func(f file) bool { return f.kind == kindLog && f.from < base.to && base.to <= f.to })
		if at >= 0 && !d.fits(base, s.steps[at], s) {
			return fork{agreed + 1, s.steps[at], base}, true
		}
		agreed = base.to
	}
	return fork{}, false
}

// fits reports whether a base can have the history of a log with its entry. The time of a store is that of one of its entries, to the
// millisecond, and not before that of the last one. A log that cannot be read proves nothing.
func (d Dir) fits(base, log file, s *series) bool {
	var times []int64
	err := d.read(log, func(c content) error {
		return c.entries(0, func(e *raftpb.Entry) error {
			if millis := raftnode.TimeOf(e); millis != 0 && e.GetIndex() <= base.to {
				times = append(times, millis)
			}
			return nil
		})
	})
	switch {
	case err != nil || len(times) == 0:
		return true
	case base.millis < times[len(times)-1]:
		return false
	case slices.Contains(times, base.millis):
		return true
	}
	// A clock was behind, so the store has kept the time that it had before the log.
	before := slices.DeleteFunc(slices.Clone(s.steps), func(f file) bool { return f.to != log.from })
	return len(before) == 0 || slices.ContainsFunc(before, func(f file) bool { return f.millis == base.millis })
}

// connectedParts splits a series where nothing proves that the later files continue the earlier ones.
func (d Dir) connectedParts(s *series) (parts []*series) {
	var begin uint64
	paths := s.paths()
	for i, p := range paths {
		end := uint64(math.MaxUint64)
		if i+1 < len(paths) {
			if d.bridges(s, p.last(), paths[i+1][0]) {
				continue
			}
			end = p.last().to
		}
		outside := func(f file) bool { return f.to < begin || f.to > end }
		parts = append(parts, &series{
			dir: s.dir, bases: slices.DeleteFunc(slices.Clone(s.bases), outside), steps: slices.DeleteFunc(slices.Clone(s.steps), outside),
		})
		begin = end + 1
	}
	return parts
}

// bridges reports whether a recorder has noted that a base follows the end of a file, after a gap.
func (d Dir) bridges(s *series, last, base file) bool {
	marker := base
	marker.kind = kindLog
	noted := d.endOf(marker).GetChainBeforeGap()
	return noted != 0 && d.pointAt(s, last.to).GetChain() == noted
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
