package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cheggaaa/pb/v3"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/restore"
	"github.com/coordd/coordd/kvcore"
)

func newSnapshotCommand(s *session) *cobra.Command {
	return parent(&cobra.Command{
		Use:   "snapshot <command>",
		Short: "Save, check and restore backups",
		Long: `Save, check and restore backups. A backup contains the keys with their history, the leases, users and roles. coordd and
etcd have the same format: coordctl snapshot restore reads backups of etcd, and etcdutl those of coordd.
coordctl backup keeps a continuous backup.`,
		Example: `  coordctl --endpoints 10.0.0.1:2379 snapshot save backup.db
  coordctl snapshot status backup.db -w table
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd`,
	}, newSnapshotSaveCommand(s), newSnapshotStatusCommand(s), newSnapshotRestoreCommand())
}

func oneFile(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || args[0] == "" {
		return badArguments("%s needs exactly one argument, a file name, but got %q", cmd.CommandPath(), args)
	}
	return nil
}

func newSnapshotStatusCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Annotations: map[string]string{offline: "yes"},
		Use:         "status <filename>",
		Short:       "Check a backup and show what it contains",
		Long: `Check a backup and show its hash, revision, number of keys, size without the checksum, and the etcd release of its
format (empty before 3.6). The file can also be the store of a stopped member: member/snap/db in its data directory.`,
		Example: `  coordctl snapshot status backup.db -w table`,
		RunE: s.showing(snapshotResult{}, oneFile, func(p *printer, cmd *cobra.Command, args []string) error {
			stop := showElapsed(cmd.ErrOrStderr(), "Reading "+args[0])
			status, err := restore.Inspect(args[0])
			stop()
			if err != nil {
				return err
			}
			return p.print(snapshotResult(status))
		}),
	}
}

type snapshotResult restore.Status

func (r snapshotResult) simple(t *text) { t.rows(r.table(t)) }

func (r snapshotResult) fields(t *text) {
	t.field("Hash", r.Hash)
	t.field("Revision", r.Revision)
	t.field("Keys", r.TotalKey)
	t.field("Size", r.TotalSize)
	t.field("Version", r.Version)
}

func (r snapshotResult) table(*text) (header []string, rows [][]any) {
	return []string{"hash", "revision", "total keys", "total size", "version"}, [][]any{{
		fmt.Sprintf("%x", r.Hash), r.Revision, r.TotalKey, humanBytes(r.TotalSize), r.Version,
	}}
}

func newSnapshotRestoreCommand() *cobra.Command {
	var (
		cfg           restore.Config
		markCompacted bool
		mapBytes      uint64
		moment        momentFlags
	)
	cmd := &cobra.Command{
		Annotations: map[string]string{offline: "yes"},
		Use:         "restore <filename or directory> --data-dir DIR",
		Short:       "Create a data directory from a backup",
		Long: `Create the data directory of one member of a new cluster from a backup of coordd or of etcd 3.5 to 3.7. Start coordd with
the same flags afterwards. For several members, run this command once for each, with the same file, --initial-cluster and
--initial-cluster-token. Use a new token, so that members of the old and the new cluster refuse each other.

From the directory of coordctl backup run, it restores the newest state, the state at the time --at, or the state right
after the revision --rev. Several members need the same moment: give them a revision, or a date with a time zone.

Clients of the old cluster may have seen later revisions than the backup has. To prevent revisions from going back, give
--bump-revision more than the number of missing revisions, and --mark-compacted to end old watches. The new cluster raises
the epoch of fencing tokens, see coordctl epoch.

To move a stopped etcd cluster to coordd, use coordctl convert.`,
		Example: `  coordctl snapshot restore backup.db --data-dir /var/lib/coordd
  coordctl snapshot restore /var/lib/coordd-backup --at '10 minutes ago' --data-dir /var/lib/coordd
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --name a --initial-cluster-token restored \
    --initial-advertise-peer-urls http://10.0.0.1:2380 \
    --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd --bump-revision 1000000000 --mark-compacted`,
		Args: oneFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			if markCompacted != (cfg.BumpRevision > 0) {
				return badArguments("give both --bump-revision and --mark-compacted, or neither")
			}
			cfg.Snapshot = args[0]
			if cfg.DataDir == "" {
				cfg.DataDir = cfg.Name + ".coordd"
			}
			if cfg.InitialCluster == "" {
				cfg.InitialCluster = cfg.Name + "=" + strings.Join(cfg.InitialAdvertisePeerURLs, ","+cfg.Name+"=")
			}
			if info, err := os.Stat(cfg.Snapshot); moment.given(cmd) || err == nil && info.IsDir() {
				return moment.restore(cmd, cfg)
			}
			stop := showElapsed(cmd.ErrOrStderr(), "Restoring "+cfg.Snapshot)
			err := restore.Restore(cfg)
			stop()
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "Restored %s to %s, as member %s\n", cfg.Snapshot, cfg.DataDir, cfg.Name)
			return nil
		},
	}
	fs := cmd.Flags()
	moment.bind(fs)
	fs.StringVar(&cfg.Name, "name", "default", "the member's name")
	fs.StringVar(&cfg.DataDir, "data-dir", "", "directory to create; it must be empty or missing (default NAME.coordd)")
	fs.StringVar(&cfg.WALDir, "wal-dir", "", "directory to create for the log (default: in --data-dir)")
	fs.StringVar(&cfg.InitialCluster, "initial-cluster", "", "members of the new cluster: name=url,name=url (default: only this member)")
	fs.StringVar(&cfg.InitialClusterToken, "initial-cluster-token", "etcd-cluster", "different tokens give clusters with equal addresses different IDs")
	fs.StringSliceVar(&cfg.InitialAdvertisePeerURLs, "initial-advertise-peer-urls", []string{"http://127.0.0.1:2380"}, "URLs at which other members reach this one")
	fs.BoolVar(&cfg.SkipHashCheck, "skip-hash-check", false, "accept a file with a wrong checksum or without one, such as the store of a stopped member")
	fs.Uint64Var(&cfg.BumpRevision, "bump-revision", 0, "number to add to the revision")
	fs.BoolVar(&markCompacted, "mark-compacted", false, "mark all earlier revisions as compacted; requires --bump-revision")
	fs.Uint64Var(&mapBytes, "initial-memory-map-size", 0, "accepted for compatibility with etcdutl, without effect")
	return cmd
}

func newSnapshotSaveCommand(s *session) *cobra.Command {
	var forEtcd string
	cmd := &cobra.Command{
		Use:   "save <filename>",
		Short: "Save a member's state to a file",
		Long: `Save the state of the member in --endpoints to a file. The file gets its name only when it is complete, on the disk, and
its checksum is correct. With a pipe or /dev/stdout, check that the exit code is 0. This command has no time limit unless
you set --command-timeout.

coordd and etcd 3.7 start on every backup. For a move to etcd 3.5 or 3.6, name that release with --for-etcd.`,
		Example: `  coordctl snapshot save /backup/coordd.db
  coordctl --endpoints 10.0.0.1:2379 snapshot save /backup/coordd_$(date +%Y%m%d_%H%M%S).db
  coordctl snapshot save /dev/stdout | gzip > coordd.db.gz
  coordctl snapshot save --for-etcd 3.6 to-etcd.db`,
		Args: oneFile,
		RunE: func(cmd *cobra.Command, args []string) error {
			path := args[0]
			release, err := releaseFor(forEtcd, path)
			if err != nil {
				return err
			}
			version, err := s.saveSnapshot(cmd, path, release)
			if err != nil {
				return withCode(exitInterrupted, s.explainUnreachable(cmd.Context(), err))
			}
			out := fmt.Sprintf("Snapshot saved at %s\n", path)
			if version != "" {
				out += fmt.Sprintf("Server version %s\n", version)
			}
			if release != "" {
				out += fmt.Sprintf("Written for etcd %s\n", release)
			}
			to := cmd.OutOrStdout()
			if isStream(path) { // the snapshot may go to standard output
				to = cmd.ErrOrStderr()
			}
			_, err = io.WriteString(to, out)
			return err
		},
	}
	cmd.Flags().StringVar(&forEtcd, "for-etcd", "", "release of etcd that must start on the backup: 3.5, 3.6 or 3.7")
	return cmd
}

// releaseFor returns the release that --for-etcd names, or "" without the flag.
func releaseFor(forEtcd, path string) (kvcore.Release, error) {
	if forEtcd == "" {
		return "", nil
	}
	if isStream(path) {
		return "", badArguments("--for-etcd changes the backup when it is complete, so it needs a file, but %s is none", path)
	}
	release, err := kvcore.ParseRelease(forEtcd)
	if err != nil {
		return "", badArguments("--for-etcd must be 3.5, 3.6 or 3.7, not %q", forEtcd)
	}
	return release, nil
}

// saveSnapshot saves to path, for an etcd release unless it is "". It returns the version of the store's layout, or "" if
// the server does not report it.
func (s *session) saveSnapshot(cmd *cobra.Command, path string, release kvcore.Release) (version string, err error) {
	if len(s.endpoints) != 1 {
		return "", fmt.Errorf("a snapshot is the state of one member: --endpoints must name one, not %v", s.endpoints)
	}
	c, err := s.client(s.endpoints...)
	if err != nil {
		return "", err
	}
	defer c.Close() // its error says nothing about the file
	ctx, cancel := untilInterrupted(cmd.Context())
	defer cancel()
	if cmd.Flags().Changed("command-timeout") {
		ctx, cancel = context.WithTimeout(ctx, s.commandTimeout)
		defer cancel()
	}
	receive := func(file *os.File) (err error) {
		version, err = receiveSnapshot(ctx, c, file, cmd.ErrOrStderr())
		return errors.Join(err, file.Close())
	}
	if isStream(path) {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return "", err
		}
		err = receive(file)
		return version, err
	}
	err = saveFile(path, release, receive)
	return version, err
}

// saveFile saves a backup to a file. The file gets its final name only when it is complete and on the disk.
func saveFile(path string, release kvcore.Release, receive func(*os.File) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target // keep the link and replace its target
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory: give a file, such as %s", path, filepath.Join(path, "backup.db"))
	}
	partial := path + ".part"
	file, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_ = file.Chmod(0o600) // an existing file may have wider permissions; some file systems support none
	err = receive(file)
	if err == nil && release == "" {
		err = restore.CheckSum(partial)
	} else if err == nil {
		err = restore.Rewrite(partial, release)
	}
	if err == nil {
		err = os.Rename(partial, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(partial))
	}
	return disk.OS().SyncDir(filepath.Dir(path))
}

// isStream reports whether path must be written into, not replaced: a pipe, a device or a socket. /dev/stdout and
// /dev/stderr always count as streams, even if they lead to a file.
func isStream(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir() || path == "/dev/stdout" || path == "/dev/stderr"
}

// receiveSnapshot writes a snapshot to file, durably.
func receiveSnapshot(ctx context.Context, c *clientv3.Client, file *os.File, status io.Writer) (version string, err error) {
	snapshot, err := c.SnapshotWithVersion(ctx)
	if err != nil {
		return "", rpctypes.Error(err) // it is the status of the call
	}
	defer snapshot.Snapshot.Close() // it was only read
	bar := pb.New64(0).SetWriter(status).Set(pb.Bytes, true)
	if isTerminal(status) {
		defer bar.Start().Finish()
	}
	if member, err := c.Status(ctx, c.Endpoints()[0]); err == nil {
		bar.SetTotal(member.DbSize)
	}
	if _, err := io.Copy(file, bar.NewProxyReader(snapshot.Snapshot)); err != nil {
		return "", rpctypes.Error(err)
	}
	if err := file.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) { // a pipe has nothing to sync
		return "", err
	}
	return snapshot.Version, nil
}
