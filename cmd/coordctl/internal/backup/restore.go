package backup

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/recipes/input"
)

func snapshotRestoreCommand(f *pflag.FlagSet) cli.Command {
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
	f.Uint64Var(&cfg.BumpRevision, "bump-revision", datatool.DefaultBumpRevision, "number to add to the revision; with 0, old watches can miss changes")
	f.BoolVar(&cfg.MarkCompacted, "mark-compacted", false, "also compact the history of the backup, which ends every old watch")
	f.Uint64("initial-memory-map-size", 0, "accepted for compatibility with etcdutl, without effect")
	return cli.Command{
		Use:   "restore <filename or directory> --data-dir DIR",
		Short: "Create a data directory from a backup",
		Long: `Create the data directory of one member of a new cluster from a backup of coordd or of etcd 3.5 to 3.7. Start coordd with
the same flags afterwards. For several members, run this command once for each, with the same file, --initial-cluster and
--initial-cluster-token. Use a new token, so that members of the old and the new cluster refuse each other. If you give neither
--initial-cluster nor a token, the token is random. With --join, restore only one machine. A cluster of one member needs
only --data-dir: at its first start, the member takes its name and peer URLs from its own flags.

Run by root, the command gives the files to the owner of the directory, and those in /var/lib/coordd* to the user coordd.
A backup contains neither the secret nor certificates: give them to the member again.

From the directory of coordctl backup run, it restores the newest state, the state at the time --at, or the last state
with the revision --rev. If the directory has several histories with that moment, it lists them: give the subdirectory of one.
A cluster that was restored from the end of another one continues its history, unless that was with --mark-compacted.
A revision includes the changes of users, leases and limits until the next one.
Several members need the same moment: give them a date with a time zone, or a revision before the last one.

The restore raises the revision by --bump-revision, and keeps the history. A watch that has seen a change which the backup
lacks then ends as compacted, so its client reads the keys again. If clients have used a cluster that was restored after
this backup was made, give a larger number than that restore did. All members need the same number, and the same release
of coordctl. The new cluster also raises the epoch of fencing tokens, see coordctl epoch.

To move a stopped etcd cluster to coordd, use coordctl convert.`,
		Example: `  coordctl snapshot restore backup.db --data-dir /var/lib/coordd
  coordctl snapshot restore /var/lib/coordd-backup --at '10 minutes ago' --data-dir /var/lib/coordd
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --name a --initial-cluster-token restored \
    --initial-advertise-peer-urls https://10.0.0.1:2380 \
    --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --bump-revision 2000000000   # a second restore of this backup`,
		Offline: true,
		Args:    oneFile,
		Run: func(r cli.Request) error {
			cfg.KeepRevision = cfg.BumpRevision == 0
			if cfg.KeepRevision && cfg.MarkCompacted {
				return exit.BadArguments("--mark-compacted needs a raised revision: leave out --bump-revision 0, or --mark-compacted")
			}
			cfg.Snapshot = r.Args[0]
			cfg.DataDir = cmp.Or(cfg.DataDir, cfg.Name+".coordd")
			cfg.InitialCluster = cmp.Or(cfg.InitialCluster, cfg.Name+"="+strings.Join(cfg.InitialAdvertisePeerURLs, ","+cfg.Name+"="))
			if !r.Changed("initial-cluster") && !r.Changed("initial-cluster-token") { // machines of an earlier restore must not take it for theirs
				cfg.InitialClusterToken = rand.Text()
			}
			return restoreMember(r, cfg, *at, *revision)
		},
	}
}

// restoreMember creates the directories of a member, gives them to its user, and prints the next steps.
func restoreMember(r cli.Request, cfg datatool.RestoreConfig, at string, revision int64) (err error) {
	service := fileowner.Service()
	data, log := planHandover(cfg.DataDir, service), planHandover(cfg.WALDir, service)
	defer data.close()
	defer log.close()
	if info, errStat := os.Stat(cfg.Snapshot); r.Changed("at") || r.Changed("rev") || errStat == nil && info.IsDir() {
		err = restorePointInTime(r, cfg, at, revision)
	} else {
		err = restoreFile(r, cfg)
	}
	if err != nil {
		return err
	}
	data.finish(r)
	log.finish(r)
	if !r.Changed("bump-revision") {
		r.Notef("Raised the revision by %d, so that old watches notice the restore", cfg.BumpRevision)
		r.Notef("If clients have used a cluster that was restored after this backup was made, restart them, or restore with a larger --bump-revision")
	}
	printNextSteps(r, cfg)
	for _, seen := range (datatool.DataDir{Data: cfg.DataDir}).SightingsAside() {
		r.Notef("Warning: %s. The restored cluster does not know that: if it starts while those machines are silent, there may be two clusters. "+
			"If that cluster still has its majority, move the restored data away, and start this machine empty.", seen)
	}
	return nil
}

func restoreFile(r cli.Request, cfg datatool.RestoreConfig) error {
	stop := r.ShowElapsed("Restoring " + cfg.Snapshot)
	err := datatool.Restore(cfg)
	stop()
	if err != nil {
		return err
	}
	r.Notef("Restored %s to %s, as member %s", cfg.Snapshot, cfg.DataDir, cfg.Name)
	if cfg.SkipHashCheck {
		noteAgeOfStore(r, cfg.Snapshot)
	}
	if !hasOthers(cfg) {
		return nil
	}
	r.Notef("Restore the other members from copies of this file")
	if status, err := datatool.InspectSnapshot(cfg.Snapshot); err == nil { // a pipe cannot be read again
		r.Notef("Each must print the same revision %d and hash %x", status.Revision, status.Hash)
	}
	return nil
}

// noteAgeOfStore describes a restored file that may be the store of a member that was behind.
func noteAgeOfStore(r cli.Request, path string) {
	status, ok := backupAt(path)
	if !ok {
		return
	}
	if age, ok := freshness.AgeOfStore(path); ok {
		r.Notef("Note: this file has revision %d, and %s. The store of one member may be out of date: "+
			"compare with the others and your backups, using `coordctl snapshot status`.", status.Revision, age)
	}
}

func printNextSteps(r cli.Request, cfg datatool.RestoreConfig) {
	start := "coordd --data-dir " + input.ShellWord(cfg.DataDir)
	if cfg.WALDir != "" {
		start += " --wal-dir " + input.ShellWord(cfg.WALDir)
	}
	if filepath.Clean(cfg.DataDir) == serviceDataDir {
		start = "systemctl start --no-block coordd"
	}
	r.Notef("This data starts a new cluster. Next steps:")
	r.Notef("  1. Make sure that all members of the old cluster are stopped, and their data moved away.")
	r.Notef("  2. Start this member with its settings, and with the secret or certificates if it had any: %s", start)
	if hasOthers(cfg) {
		r.Notef("  3. Start the other restored members, and only then any without data. The cluster serves when a majority runs.")
	} else {
		r.Notef("  3. With --join, start the other machines when this one serves: without data, and with the same secret.")
	}
	r.Notef("  4. Check your backup: nothing warns if it does not resume. For a continuous one, 'coordctl status backup' must say complete.")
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
