package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/cheggaaa/pb/v3"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/storeerr"
)

var snapshotCommand = cli.Command{
	Use:   "snapshot <command>",
	Short: "Save, check and restore backups",
	Long: `Save, check and restore backups. A backup contains the keys with their history, the leases, users and roles. coordd and
etcd have the same format: coordctl snapshot restore reads backups of etcd, and etcdutl those of coordd.
coordctl backup keeps a continuous backup.`,
	Example: `  coordctl --endpoints 10.0.0.1:2379 snapshot save backup.db
  coordctl snapshot status backup.db -w table
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd`,
	Sub: []cli.Command{cli.WithFlags(snapshotSaveCommand), cli.WithFlags(snapshotRestoreCommand), {
		Use:   "status <filename>",
		Short: "Check a backup and show what it contains",
		Long: `Check a backup and show its hash, revision, number of keys, size without the checksum, and the etcd release of its
format (empty before 3.6). The file can also be the store of a stopped member: member/snap/db in its data directory.`,
		Example: `  coordctl snapshot status backup.db -w table`,
		Offline: true,
		Formats: output.TableFormats,
		Args:    oneFile,
		Ask:     inspectSnapshot,
	}},
}

func inspectSnapshot(r cli.Request) (output.Result, error) {
	defer r.ShowElapsed("Reading " + r.Args[0])()
	s, err := datatool.InspectSnapshot(r.Args[0])
	return output.Result{JSON: s, Text: func(t *output.Text) {
		t.Table("hash", "revision", "total keys", "total size", "version")
		t.RowAndLine(fmt.Sprintf("%x", s.Hash), s.Revision, s.TotalKey, output.EtcdSize(s.TotalSize), s.Version)
		t.Field("Hash", s.Hash)
		t.Field("Revision", s.Revision)
		t.Field("Keys", s.TotalKey)
		t.Field("Size", s.TotalSize)
		t.Field("Version", s.Version)
	}}, err
}

func snapshotSaveCommand(f *pflag.FlagSet) cli.Command {
	forEtcd := f.String("for-etcd", "", "release of etcd that must start on the backup: 3.5, 3.6 or 3.7")
	requireCurrent := f.Bool("require-current", false, "save the first member that is up to date; fail if all are behind or cut off")
	var release kvcore.Release
	return cli.Command{
		Use:   "save <filename>",
		Short: "Save a member's state to a file",
		Long: `Save the state of the member in --endpoints to a file. The file gets its name only when it is complete, on the disk, and
its checksum is correct. With a pipe or /dev/stdout, check that the exit code is 0. This command has no time limit unless
you set --command-timeout. With --require-current, or with --credentials and no --endpoints, it saves the first member
that is up to date.

Otherwise a member that reaches no majority is saved too, with a warning about the age of its state. Whenever the file
has a revision that the saved member lacks, as after a restore, its content is kept as FILE.revision-N. One that cannot be
read is kept as FILE.unreadable.

coordd and etcd 3.7 start on every backup. For a move to etcd 3.5 or 3.6, name that release with --for-etcd.`,
		Example: `  coordctl snapshot save backup.db
  coordctl --endpoints 10.0.0.1:2379 snapshot save coordd_$(date +%Y%m%d_%H%M%S).db
  coordctl snapshot save /dev/stdout | gzip > coordd.db.gz
  coordctl snapshot save --for-etcd 3.6 to-etcd.db`,
		Needs: cli.NeedsRoot,
		Args:  oneFile,
		Check: func(r cli.Request) (err error) {
			if *forEtcd == "" {
				return nil
			}
			if isStream(r.Args[0]) {
				return exit.BadArguments("--for-etcd changes the backup when it is complete, so it needs a file, but %s is none", r.Args[0])
			}
			if release, err = kvcore.ParseRelease(*forEtcd); err != nil {
				return exit.BadArguments("--for-etcd must be 3.5, 3.6 or 3.7, not %q", *forEtcd)
			}
			return nil
		},
		Run: func(r cli.Request) error {
			path := r.Args[0]
			version, err := saveSnapshot(r, path, release, *requireCurrent)
			if err != nil {
				return exit.WithCode(exit.Interrupted, r.Explain(err))
			}
			out := fmt.Sprintf("Snapshot saved at %s\n", path)
			if version != "" {
				out += fmt.Sprintf("Server version %s\n", version)
			}
			if release != "" {
				out += fmt.Sprintf("Written for etcd %s\n", release)
				if r.SecretFile != "" {
					r.Notef("Note: etcd keeps the users, but cannot use the secret. Unless a user with role root has a password, " +
						"run `coordctl credentials new admin --role root`, and save again.")
				}
			}
			if isStream(path) { // the snapshot may go to standard output
				r.Stdout = r.Stderr
			}
			_, err = io.WriteString(r.Stdout, out)
			return err
		},
	}
}

// saveSnapshot saves to path, for an etcd release unless it is "". It returns the version of the store's layout, or "" if
// the server does not report it.
func saveSnapshot(r cli.Request, path string, release kvcore.Release, requireCurrent bool) (version string, err error) {
	if requireCurrent || (len(r.Addresses) > 1 && r.Folder != "" && !r.Changed("endpoints")) {
		endpoint, err := findCurrentMember(r)
		if err != nil {
			return "", err
		}
		r.Addresses = []string{endpoint}
	}
	if len(r.Addresses) != 1 {
		return "", fmt.Errorf("a snapshot is the state of one member: --endpoints must name one, not %v", r.Addresses)
	}
	err = r.Connect(func(r cli.Request) error {
		if r.Changed("command-timeout") {
			defer r.Within(r.CommandTimeout)()
		}
		defer r.UntilInterrupted()()
		return saveFile(path, release, func(file *os.File) (err error) {
			status, _, statusErr := freshness.LocalStatus(r)
			if cli.IsJoining(statusErr) { // etcd's client would ask for the snapshot again and again
				return errors.Join(statusErr, file.Close())
			}
			version, err = receiveSnapshot(r, file, status.GetDbSize())
			if err = errors.Join(err, file.Close()); err != nil {
				return err
			}
			if statusErr != nil {
				freshness.WarnOfAge(r, freshness.AnyMember, nil)
			}
			return keepNewer(r, path, file.Name())
		})
	})
	return version, err
}

// findCurrentMember returns the first endpoint whose member is current. Only a person chooses one that is not.
func findCurrentMember(r cli.Request) (endpoint string, err error) {
	for _, endpoint = range r.Addresses {
		err = r.ConnectTo([]string{endpoint}, func(r cli.Request) error {
			member, err := cli.TimedCall(r, freshness.Confirm)
			if err != nil || member.GetCurrent() {
				return rpctypes.Error(err)
			}
			return errors.New(freshness.WhyNotCurrent(r, member))
		})
		if err == nil || storeerr.IsAccess(err) || r.Ctx.Err() != nil {
			return endpoint, err
		}
		r.Notef("Warning: skipping %s: %v", endpoint, err)
	}
	r.Notef("Note: to save a member that reaches no majority, name it in --endpoints, without --require-current or --credentials.")
	return "", err
}

// saveFile saves a backup to a stream or a file. A file gets its final name only when it is complete and on the disk.
func saveFile(path string, release kvcore.Release, receive func(*os.File) error) error {
	if isStream(path) {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return receive(file)
	}
	return datatool.SaveSnapshot(path, release, receive)
}

// isStream reports whether path must be written into, not replaced: a pipe, a device or a socket. /dev/stdout and
// /dev/stderr always count as streams, even if they lead to a file.
func isStream(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir() || path == "/dev/stdout" || path == "/dev/stderr"
}

// receiveSnapshot writes a snapshot to file, durably. The expected size is for the progress bar.
func receiveSnapshot(r cli.Request, file *os.File, size int64) (version string, err error) {
	snapshot, err := r.SnapshotWithVersion(r.Ctx)
	if err != nil {
		return "", rpctypes.Error(err) // it is the status of the call
	}
	defer snapshot.Snapshot.Close() // it was only read
	bar := pb.New64(size).SetWriter(r.Stderr).Set(pb.Bytes, true)
	if logging.IsTerminal(r.Stderr) {
		defer bar.Start().Finish()
	}
	if _, err := io.Copy(file, bar.NewProxyReader(snapshot.Snapshot)); err != nil {
		return "", rpctypes.Error(err)
	}
	if err := file.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) { // a pipe has nothing to sync
		return "", err
	}
	return snapshot.Version, nil
}
