package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/recipes/input"
)

func snapshotRestoreCommand(f *pflag.FlagSet) command {
	var cfg datatool.RestoreConfig
	at := f.String("at", "", "time to restore from a continuous backup: 2026-12-22T10:00:00Z, '10 minutes ago'")
	revision := f.Int64("rev", 0, "revision to restore from a continuous backup")
	f.StringVar(&cfg.Name, "name", "default", "the member's name")
	f.StringVar(&cfg.DataDir, "data-dir", "", "directory to create; it must be empty or missing (default NAME.coordd)")
	f.StringVar(&cfg.WALDir, "wal-dir", "", "directory to create for the log (default: in --data-dir)")
	f.StringVar(&cfg.InitialCluster, "initial-cluster", "", "members of the new cluster: name=url,name=url (default: only this member)")
	f.StringVar(&cfg.InitialClusterToken, "initial-cluster-token", "etcd-cluster", "different tokens give clusters with equal addresses different IDs")
	f.StringSliceVar(&cfg.InitialAdvertisePeerURLs, "initial-advertise-peer-urls", []string{"http://127.0.0.1:2380"}, "URLs at which other members reach this one")
	f.BoolVar(&cfg.SkipHashCheck, "skip-hash-check", false, "accept a file with a wrong checksum or without one, such as the store of a stopped member")
	f.Uint64Var(&cfg.BumpRevision, "bump-revision", 0, "number to add to the revision")
	markCompacted := f.Bool("mark-compacted", false, "mark all earlier revisions as compacted; requires --bump-revision")
	f.Uint64("initial-memory-map-size", 0, "accepted for compatibility with etcdutl, without effect")
	return command{
		use:   "restore <filename or directory> --data-dir DIR",
		short: "Create a data directory from a backup",
		long: `Create the data directory of one member of a new cluster from a backup of coordd or of etcd 3.5 to 3.7. Start coordd with
the same flags afterwards. For several members, run this command once for each, with the same file, --initial-cluster and
--initial-cluster-token. Use a new token, so that members of the old and the new cluster refuse each other. If you give neither
--initial-cluster nor a token, the token is random.

From the directory of coordctl backup run, it restores the newest state, the state at the time --at, or the last state
with the revision --rev. If the directory has several histories with that moment, it lists them: give the subdirectory of one.
A cluster that was restored from the end of another one continues its history, unless that was with --mark-compacted.
A revision includes the changes of users, leases and limits until the next one.
Several members need the same moment: give them a date with a time zone, or a revision before the last one.

Clients of the old cluster may have seen later revisions than the backup has. To prevent revisions from going back, give
--bump-revision more than the number of missing revisions, and --mark-compacted to end old watches. The new cluster raises
the epoch of fencing tokens, see coordctl epoch.

To move a stopped etcd cluster to coordd, use coordctl convert.`,
		example: `  coordctl snapshot restore backup.db --data-dir /var/lib/coordd
  coordctl snapshot restore /var/lib/coordd-backup --at '10 minutes ago' --data-dir /var/lib/coordd
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --name a --initial-cluster-token restored \
    --initial-advertise-peer-urls https://10.0.0.1:2380 \
    --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --bump-revision 1000000000 --mark-compacted`,
		offline: true,
		args:    oneFile,
		run: func(r request) error {
			if *markCompacted != (cfg.BumpRevision > 0) {
				return badArguments("give both --bump-revision and --mark-compacted, or neither")
			}
			cfg.Snapshot = r.args[0]
			cfg.DataDir = cmp.Or(cfg.DataDir, cfg.Name+".coordd")
			cfg.InitialCluster = cmp.Or(cfg.InitialCluster, cfg.Name+"="+strings.Join(cfg.InitialAdvertisePeerURLs, ","+cfg.Name+"="))
			if !r.changed("initial-cluster") && !r.changed("initial-cluster-token") { // machines of an earlier restore must not take it for theirs
				cfg.InitialClusterToken = rand.Text()
			}
			if info, err := os.Stat(cfg.Snapshot); r.changed("at") || r.changed("rev") || err == nil && info.IsDir() {
				return restorePointInTime(r, cfg, *at, *revision)
			}
			stop := r.showElapsed("Restoring " + cfg.Snapshot)
			err := datatool.Restore(cfg)
			stop()
			if err == nil {
				r.notef("Restored %s to %s, as member %s", cfg.Snapshot, cfg.DataDir, cfg.Name)
			}
			return err
		},
	}
}

// restorePointInTime restores a point in time of a continuous backup.
func restorePointInTime(r request, cfg datatool.RestoreConfig, at string, revision int64) (err error) {
	m := datatool.PointInTime{Revision: revision}
	byTime, byRevision := r.changed("at"), r.changed("rev")
	if byTime {
		if m.Time, err = r.pastTime("at", at); err != nil && !errors.Is(err, input.ErrFuture) { // the backup says where it ends
			return err
		}
	}
	_, relative := input.Absolute(at, time.Local, false)
	switch info, err := os.Stat(cfg.Snapshot); {
	case err == nil && !info.IsDir():
		return badArguments("--at and --rev need the directory of `coordctl backup run`, but %s is a file", cfg.Snapshot)
	case byTime && byRevision:
		return badArguments("give --at or --rev, not both")
	case byRevision && revision < 1 || byTime && m.Time.Unix() < 0:
		return badArguments("--rev must be at least 1, and --at after 1970")
	case cfg.SkipHashCheck:
		return badArguments("--skip-hash-check works only with a file, such as a base of this directory")
	case hasOthers(cfg) && !byRevision && (!byTime || relative != nil):
		return badArguments("all members must restore the same moment: give --rev, or --at with a date; `coordctl backup list %s` shows both", cfg.Snapshot)
	}
	stop := r.showElapsed("Restoring " + cfg.Snapshot)
	done, err := datatool.RestoreAt(cfg, m)
	stop()
	if point, ok := errors.AsType[*datatool.PointError](err); ok {
		if !point.Instead.IsZero() {
			return &advisedError{err, "give all of them --at " + point.Instead.Format(datatool.TimeFormat) + " instead, the last time with that revision"}
		}
		return &advisedError{err, "give a moment of these ranges with --at or --rev; while nothing is written, a running backup ends up to a minute ago"}
	}
	if err != nil {
		return err
	}
	for _, why := range done.Avoided {
		r.notef("Warning: used other files, because %v", why)
	}
	r.notef("Restored revision %d of %s to %s, as member %s", done.Revision, cfg.Snapshot, cfg.DataDir, cfg.Name)
	if end := done.End; byTime && m.Time.Before(end.LastTime) || done.Revision < end.LastRevision {
		r.notef("Left out: all later changes of keys, users, passwords and limits. Series %s goes on to revision %d, at %s",
			end.Series, end.LastRevision, end.LastTime.Format(datatool.TimeFormat))
	} else {
		r.notef("That is the end of series %s, at %s", end.Series, end.LastTime.Format(datatool.TimeFormat))
	}
	return nil
}

// hasOthers reports whether the new cluster has more than one member.
func hasOthers(cfg datatool.RestoreConfig) bool {
	for member := range strings.SplitSeq(cfg.InitialCluster, ",") {
		if name, _, _ := strings.Cut(member, "="); strings.TrimSpace(name) != cfg.Name {
			return true
		}
	}
	return false
}
