package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// Verify reads every file, and applies the logs to copies of the bases, one at a time. It returns what can be
// restored, and the files that are damaged or missing. It cannot notice that the oldest or the newest files are missing.
func (d Dir) Verify(open Opener) (ranges []Range, problems []error, err error) {
	all, err := d.scanBegun()
	if err != nil {
		return nil, nil, err
	}
	for _, s := range all {
		problems = append(problems, s.missing()...)
		problems = append(problems, d.forgetDamaged(s, slices.Concat(s.bases, s.steps))...)
		for i := 0; i < len(s.bases); {
			switch f, err := d.tryBase(s, i, open); {
			case errors.Is(err, ErrDamaged):
				problems = append(problems, err)
				s.forget(f)
			case err != nil:
				return nil, nil, err
			default:
				i++
			}
		}
	}
	return rangesOf(all), problems, nil
}

// missing returns an error for each place where no file continues.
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
	if err := d.read(p[0], func(c content) error { return r.open(c, open, 0) }); err != nil {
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
