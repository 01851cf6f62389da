package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// Verify reads every file, and applies the logs to copies of the bases, one at a time. It returns what can be
// restored, and the files that are damaged or missing. It cannot notice that the oldest or the newest files are missing. The
// directory may be pruned meanwhile.
func (d Dir) Verify(open Opener) (ranges []Range, problems []error, err error) {
	tried := map[file]bool{}
	errScan := d.whilePruned(func(all []*series) bool {
		problems, err = nil, nil
		for _, s := range all {
			found, errRead := d.verify(s, tried, open)
			problems, err = append(problems, found...), errors.Join(err, errRead)
		}
		ranges = rangesOf(all)
		return len(problems) == 0 && err == nil
	})
	if err = errors.Join(errScan, err); err != nil {
		return nil, nil, err
	}
	return ranges, problems, nil
}

// verify is Verify for one series. It adds the sound bases to tried, and leaves those out that are there.
func (d Dir) verify(s *series, tried map[file]bool, open Opener) (problems []error, _ error) {
	problems = append(s.missing(), d.forgetDamaged(s, slices.Concat(s.bases, s.steps))...)
	if s.forked != nil {
		problems = append(problems, s.forked)
	}
	for i := 0; i < len(s.bases); {
		if tried[s.bases[i]] {
			i++
			continue
		}
		switch f, err := d.tryBase(s, i, open); {
		case errors.Is(err, ErrDamaged):
			problems = append(problems, err)
			s.forget(f)
		case err != nil:
			return nil, err
		default:
			tried[s.bases[i]] = len(problems) == 0 // otherwise it may have stopped early
			i++
		}
	}
	return problems, nil
}

// checkEnd returns why the newest base of a series and its logs do not lead to an entry, or nil. Unless deep, it reads only the
// names of the files.
func (d Dir) checkEnd(s *series, index uint64, deep bool) error {
	if len(s.bases) == 0 {
		return fmt.Errorf("%s has no base", s.dir)
	}
	base := s.bases[len(s.bases)-1]
	for {
		p := s.follow(base)
		if p.last().to < index {
			return fmt.Errorf("the files after %s are missing or damaged", p.last().path())
		}
		if !deep {
			return nil
		}
		if problems := d.forgetDamaged(s, p); len(problems) == 0 || !s.intact[base] {
			return errors.Join(problems...)
		}
	}
}

// missing returns an error for each gap where no file continues.
func (s *series) missing() (problems []error) {
	if len(s.bases) == 0 {
		return []error{fmt.Errorf("%s has no base", s.dir)}
	}
	for _, p := range s.paths() {
		if later := s.stepsFrom(p.last().to + 1); len(later) > 0 && !s.marksFirstBase(later[0]) {
			problems = append(problems, fmt.Errorf("the files between %s and %s are missing", p.last().path(), filepath.Base(later[0].path())))
		}
	}
	return problems
}

// marksFirstBase reports whether f is the empty log that a recorder writes with its first base. Recorders that start together
// each save one, and no log need lead from one to the next. Other empty logs have a later time than their entry.
func (s *series) marksFirstBase(f file) bool {
	f.kind = kindBase
	return slices.Contains(s.bases, f)
}

// tryBase restores from a base until it has passed the next one. With an error, it returns the file that caused it.
func (d Dir) tryBase(s *series, i int, open Opener) (f file, err error) {
	p, r := s.follow(s.bases[i]), new(replayer)
	if err := d.read(p[0], func(c content) error { return r.open(c, open) }); err != nil {
		return p[0], err
	}
	defer func() { err = errors.Join(err, r.store.Close()) }()
	for _, f = range p[1:] {
		if err = d.read(f, r.apply); err != nil || i+1 < len(s.bases) && f.to >= s.bases[i+1].to {
			break
		}
	}
	return f, err
}
