package backup

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// restorePointInTime restores a point in time of a continuous backup.
func restorePointInTime(r cli.Request, cfg datatool.RestoreConfig, at string, revision int64) error {
	m, err := choosePointInTime(r, cfg, at, revision)
	if err != nil {
		return err
	}
	stop := r.ShowElapsed("Restoring " + cfg.Snapshot)
	done, err := datatool.RestoreAt(cfg, m)
	stop()
	if point, ok := errors.AsType[*datatool.PointError](err); ok {
		if !point.Instead.IsZero() {
			return exit.WithAdvice(err, "give all of them "+flagFor(datatool.PointInTime{Time: point.Instead})+" instead, the last time with that revision")
		}
		return exit.WithAdvice(err, "give a moment of these ranges with --at or --rev; while nothing is written, a running backup ends up to a minute ago")
	}
	if err != nil {
		return err
	}
	reportPointInTime(r, cfg, m, done)
	return nil
}

// choosePointInTime reads --at and --rev.
func choosePointInTime(r cli.Request, cfg datatool.RestoreConfig, at string, revision int64) (m datatool.PointInTime, err error) {
	m.Revision = revision
	byTime, byRevision := r.Changed("at"), r.Changed("rev")
	if byTime {
		if m.Time, err = r.PastTime("at", at); err != nil && !errors.Is(err, input.ErrFuture) { // the backup says where it ends
			return m, err
		}
	}
	_, errRelative := input.Absolute(at, time.Local, false)
	switch info, err := os.Stat(cfg.Snapshot); {
	case err == nil && !info.IsDir():
		return m, exit.BadArguments("--at and --rev need the directory of `coordctl backup run`, but %s is a file", cfg.Snapshot)
	case byTime && byRevision:
		return m, exit.BadArguments("give --at or --rev, not both")
	case byRevision && revision < 1 || byTime && m.Time.Unix() < 0:
		return m, exit.BadArguments("--rev must be at least 1, and --at after 1970")
	case cfg.SkipHashCheck:
		return m, exit.BadArguments("--skip-hash-check works only with a file, such as a base of this directory")
	case byRevision || !hasOthers(cfg):
	case !byTime:
		return m, exit.BadArguments("all members must restore the same moment: give --rev, or --at with a date and a zone; `coordctl backup list %s` shows both", input.ShellWord(cfg.Snapshot))
	case errRelative != nil:
		return m, exit.BadArguments("all members must restore the same moment, but %q depends on when the command runs: give all of them %s", at, flagFor(m))
	case dependsOnZone(at, m.Time):
		r.Notef("Warning: %q depends on the time zone of this machine. Members that restore different moments refuse each other: give all of them %s", at, flagFor(m))
	}
	return m, nil
}

// dependsOnZone reports whether a machine in another zone could read a time differently: it has no zone, or one such as CST.
func dependsOnZone(text string, here time.Time) bool {
	_, offset := here.Zone()
	elsewhere, err := input.Absolute(text, time.FixedZone("", offset+60*60), false)
	return err != nil || !elsewhere.Equal(here)
}

// flagFor returns the flag that selects a point in time on every machine.
func flagFor(m datatool.PointInTime) string {
	if m.Time.IsZero() {
		return fmt.Sprintf("--rev %d", m.Revision)
	}
	return "--at " + m.Time.UTC().Format(datatool.TimeFormat)
}

func reportPointInTime(r cli.Request, cfg datatool.RestoreConfig, m datatool.PointInTime, done datatool.Restored) {
	for _, why := range done.Avoided {
		r.Notef("Warning: used other files, because %v", why)
	}
	r.Notef("Restored revision %d of %s to %s, as member %s", done.Revision, cfg.Snapshot, cfg.DataDir, cfg.Name)
	byTime := !m.Time.IsZero()
	if byTime {
		r.Notef("That is the state at %s", input.FormatTime(m.Time.UTC()))
	}
	if end := done.End; byTime && m.Time.Before(end.LastTime) || done.Revision < end.LastRevision {
		r.Notef("Left out: all later changes of keys, users, passwords and limits. Series %s continues to revision %d, at %s",
			end.Series, end.LastRevision, human.ExactTime(end.LastTime))
	} else {
		r.Notef("That is the end of series %s, at %s", end.Series, human.ExactTime(end.LastTime))
	}
	if hasOthers(cfg) {
		r.Notef("Restore the other members with %s", flagFor(m))
	}
}
