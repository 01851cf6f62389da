package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/proto/coordv1"
)

// Dir is the directory of a continuous backup, or of one series in it.
type Dir struct {
	FS     disk.FS
	Path   string
	Unique func() uint64 // returns a number for a file name that no other recorder uses
}

// OSDir returns a directory of this machine. It may be read-only, except for recording and pruning.
func OSDir(path string) Dir { return Dir{disk.OSReading(), path, rand.Uint64} }

type kind = coordv1.FileKind

const (
	kindBase  = coordv1.FileKind_FILE_KIND_BASE
	kindLog   = coordv1.FileKind_FILE_KIND_LOG
	kindDelta = coordv1.FileKind_FILE_KIND_DELTA
)

// These never change.
var (
	extensions = []string{kindBase: "db", kindLog: "log", kindDelta: "delta"}
	seriesName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(\d{4,9})-([0-9a-f]+)$`) })
	fileName   = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(\d{16})-(\d{16})-r(\d{1,19})-([0-9T.]+Z)\.(db|log|delta)$`)
	})
	partName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9a-f]{16}\.part$`) })
)

const nameTime = "20060102T150405.000Z"

// file is what the name of a file says.
type file struct {
	dir      string
	kind     kind
	from, to uint64 // entries; equal in a base
	revision int64  // after entry to
	millis   int64
}

func fileOf(dir string, of kind, from uint64, end *coordv1.Point) file {
	return file{dir, of, from, end.GetIndex(), end.GetRevision(), end.GetTimeMillis()}
}

func (f file) path() string {
	return filepath.Join(f.dir, fmt.Sprintf("%016d-%016d-r%d-%s.%s", f.from, f.to, f.revision, f.time().Format(nameTime), extensions[f.kind]))
}

func compareFrom(a, b file) int { return cmp.Compare(a.from, b.from) }

func (f file) time() time.Time { return time.UnixMilli(f.millis).UTC() }

// parseName returns false for a name that path does not make.
func parseName(dir, name string) (file, bool) {
	m := fileName().FindStringSubmatch(name)
	if m == nil {
		return file{}, false
	}
	f := file{dir: dir, kind: kind(slices.Index(extensions, m[5]))}
	f.from, _ = strconv.ParseUint(m[1], 10, 64) // the comparison below finds errors
	f.to, _ = strconv.ParseUint(m[2], 10, 64)
	f.revision, _ = strconv.ParseInt(m[3], 10, 64)
	at, _ := time.Parse(nameTime, m[4])
	f.millis = at.UnixMilli()
	return f, f.from <= f.to && filepath.Base(f.path()) == name
}

// series is the content of a series' directory.
type series struct {
	dir    string
	number int
	// history is the same for series that continue each other. That of an earlier release is its directory.
	history string
	bases   []file        // sorted
	steps   []file        // logs and deltas, sorted by from
	intact  map[file]bool // see forgetDamaged
	newest  file          // the one that reaches furthest, even if it is damaged
	forked  error         // see cutAtFork
}

// scan returns all series, by number. To find forks, it reads the logs that overlap each other or a base.
func (d Dir) scan() ([]*series, error) {
	all, err := d.scanNames()
	d.separateForks(begun(all))
	return all, err
}

func (d Dir) scanNames() (all []*series, err error) {
	names, err := d.FS.List(d.Path)
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if own := seriesOf(d.Path, names); own.newest.to > 0 {
		return []*series{own}, nil
	}
	for _, name := range names {
		m := seriesName().FindStringSubmatch(name)
		if m == nil {
			continue
		}
		dir := filepath.Join(d.Path, name)
		files, err := d.FS.List(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // Prune may have deleted it
			return nil, fmt.Errorf("backup: %w", err)
		}
		s := seriesOf(dir, files)
		s.number, _ = strconv.Atoi(m[1]) // it has at most nine digits
		if len(m[2]) == len(historyName(0, 0)) {
			s.history = m[2]
		}
		all = append(all, s)
	}
	slices.SortStableFunc(all, func(a, b *series) int { return cmp.Compare(a.number, b.number) })
	return all, nil
}

func historyName(cluster, history uint64) string { return fmt.Sprintf("%016x%016x", cluster, history) }

// seriesOf takes sorted names.
func seriesOf(dir string, names []string) *series {
	s := &series{dir: dir, history: dir, intact: map[file]bool{}}
	for _, name := range names {
		f, ok := parseName(dir, name)
		switch {
		case !ok:
			continue
		case f.kind == kindBase:
			s.bases = append(s.bases, f)
		default:
			s.steps = append(s.steps, f)
		}
		if f.to >= s.newest.to {
			s.newest = f
		}
	}
	if len(s.bases) == 0 && !slices.ContainsFunc(s.steps, func(f file) bool { return f.from < f.to }) {
		s.newest = file{} // its first base is not finished
	}
	return s
}

// byEnd returns the series in the order of their last times. Their numbers do not tell that: each machine counts for itself.
func byEnd(all []*series) []*series {
	return slices.SortedStableFunc(slices.Values(all), func(a, b *series) int { return cmp.Compare(a.newest.millis, b.newest.millis) })
}

// begun returns the series that have or had a base.
func begun(all []*series) []*series {
	return slices.DeleteFunc(slices.Clone(all), func(s *series) bool { return s.newest.to == 0 })
}

// scanBegun is scan for a directory that must have a backup.
func (d Dir) scanBegun() ([]*series, error) {
	all, err := d.scan()
	if all = begun(all); err == nil && len(all) == 0 {
		err = fmt.Errorf("backup: %s has no continuous backup; `coordctl backup run` makes one", d.Path)
	}
	return all, err
}

// ends returns the series that reaches furthest of each history, in the order of all.
func ends(all []*series) []*series {
	furthest := map[string]*series{}
	for _, s := range all {
		if other := furthest[s.history]; other == nil || s.newest.to >= other.newest.to {
			furthest[s.history] = s
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(s *series) bool { return furthest[s.history] != s })
}

// maxAttempts bounds how often a reader begins again because files were deleted.
const maxAttempts = 100

// whilePruned calls read with the series of the directory. If that was not content, and files have been deleted or joined
// meanwhile, it calls it again. No file is checked twice.
func (d Dir) whilePruned(read func(all []*series) (content bool)) error {
	intact := map[file]bool{}
	var seen []file
	for range maxAttempts {
		all, err := d.scanBegun()
		if err != nil {
			return err
		}
		var files []file
		for _, s := range all {
			files, s.intact = slices.Concat(files, s.bases, s.steps), intact
		}
		if seen != nil && onlyGrew(seen, files) {
			return nil
		}
		if seen = files; read(all) {
			return nil
		}
	}
	return nil
}

// onlyGrew reports whether all files are still there, and all new ones begin at the end of their series.
func onlyGrew(before, now []file) bool {
	old, end := map[file]bool{}, map[string]uint64{}
	for _, f := range before {
		old[f], end[f.dir] = true, max(end[f.dir], f.to)
	}
	for _, f := range now {
		if !old[f] && f.to < end[f.dir] {
			return false
		}
		delete(old, f)
	}
	return len(old) == 0
}

// removeParts deletes unfinished files. Errors do not matter: such files only take space.
func (d Dir) removeParts() {
	all, _ := d.scanNames()
	for _, s := range all {
		_ = disk.RemoveIf(d.FS, s.dir, partName().MatchString)
	}
}

// forget makes the series ignore files.
func (s *series) forget(files ...file) {
	gone := map[file]bool{}
	for _, f := range files {
		gone[f] = true
	}
	isGone := func(f file) bool { return gone[f] }
	s.bases, s.steps = slices.DeleteFunc(s.bases, isGone), slices.DeleteFunc(s.steps, isGone)
}
