package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/cheggaaa/pb/v3"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/storeerr"
)

var snapshotCommand = command{
	use:   "snapshot <command>",
	short: "Save, check and restore backups",
	long: `Save, check and restore backups. A backup contains the keys with their history, the leases, users and roles. coordd and
etcd have the same format: coordctl snapshot restore reads backups of etcd, and etcdutl those of coordd.
coordctl backup keeps a continuous backup.`,
	example: `  coordctl --endpoints 10.0.0.1:2379 snapshot save backup.db
  coordctl snapshot status backup.db -w table
  coordctl snapshot restore backup.db --data-dir /var/lib/coordd`,
	sub: []command{withFlags(snapshotSaveCommand), withFlags(snapshotRestoreCommand), {
		use:   "status <filename>",
		short: "Check a backup and show what it contains",
		long: `Check a backup and show its hash, revision, number of keys, size without the checksum, and the etcd release of its
format (empty before 3.6). The file can also be the store of a stopped member: member/snap/db in its data directory.`,
		example: `  coordctl snapshot status backup.db -w table`,
		offline: true,
		formats: tableFormats,
		args:    oneFile,
		ask:     inspectSnapshot,
	}},
}

var oneFile = oneNonEmpty("a file name")

func inspectSnapshot(r request) (result, error) {
	defer r.showElapsed("Reading " + r.args[0])()
	s, err := datatool.InspectSnapshot(r.args[0])
	return result{json: s, text: func(t *text) {
		t.table("hash", "revision", "total keys", "total size", "version")
		t.rowAndLine(fmt.Sprintf("%x", s.Hash), s.Revision, s.TotalKey, humanBytes(s.TotalSize), s.Version)
		t.field("Hash", s.Hash)
		t.field("Revision", s.Revision)
		t.field("Keys", s.TotalKey)
		t.field("Size", s.TotalSize)
		t.field("Version", s.Version)
	}}, err
}

func snapshotSaveCommand(f *pflag.FlagSet) command {
	forEtcd := f.String("for-etcd", "", "release of etcd that must start on the backup: 3.5, 3.6 or 3.7")
	var release kvcore.Release
	return command{
		use:   "save <filename>",
		short: "Save a member's state to a file",
		long: `Save the state of the member in --endpoints to a file. The file gets its name only when it is complete, on the disk, and
its checksum is correct. With a pipe or /dev/stdout, check that the exit code is 0. This command has no time limit unless
you set --command-timeout. With --credentials and no --endpoints, it saves the first member that is up to date.

A member in --endpoints that reaches no majority is saved too, with a warning about the age of its state. Whenever the file
has a later revision than the saved member, its content is kept as FILE.revision-N. One that cannot be read is kept as
FILE.unreadable.

coordd and etcd 3.7 start on every backup. For a move to etcd 3.5 or 3.6, name that release with --for-etcd.`,
		example: `  coordctl snapshot save backup.db
  coordctl --endpoints 10.0.0.1:2379 snapshot save coordd_$(date +%Y%m%d_%H%M%S).db
  coordctl snapshot save /dev/stdout | gzip > coordd.db.gz
  coordctl snapshot save --for-etcd 3.6 to-etcd.db`,
		args: oneFile,
		check: func(r request) (err error) {
			if *forEtcd == "" {
				return nil
			}
			if isStream(r.args[0]) {
				return badArguments("--for-etcd changes the backup when it is complete, so it needs a file, but %s is none", r.args[0])
			}
			if release, err = kvcore.ParseRelease(*forEtcd); err != nil {
				return badArguments("--for-etcd must be 3.5, 3.6 or 3.7, not %q", *forEtcd)
			}
			return nil
		},
		run: func(r request) error {
			path := r.args[0]
			version, err := saveSnapshot(r, path, release)
			if err != nil {
				return withCode(exitInterrupted, r.explain(err))
			}
			out := fmt.Sprintf("Snapshot saved at %s\n", path)
			if version != "" {
				out += fmt.Sprintf("Server version %s\n", version)
			}
			if release != "" {
				out += fmt.Sprintf("Written for etcd %s\n", release)
				if r.secretFile != "" {
					r.notef("Note: etcd keeps the users, but cannot use the secret. Unless a user with role root has a password, " +
						"run `coordctl credentials new admin --role root`, and save again.")
				}
			}
			if isStream(path) { // the snapshot may go to standard output
				r.stdout = r.stderr
			}
			_, err = io.WriteString(r.stdout, out)
			return err
		},
	}
}

// saveSnapshot saves to path, for an etcd release unless it is "". It returns the version of the store's layout, or "" if
// the server does not report it.
func saveSnapshot(r request, path string, release kvcore.Release) (version string, err error) {
	if len(r.endpoints) > 1 && r.folder != "" && !r.changed("endpoints") {
		endpoint, err := findCurrentMember(r)
		if err != nil {
			return "", err
		}
		r.endpoints = []string{endpoint}
	}
	if len(r.endpoints) != 1 {
		return "", fmt.Errorf("a snapshot is the state of one member: --endpoints must name one, not %v", r.endpoints)
	}
	err = r.connect(r.endpoints, func(r request) error {
		if r.changed("command-timeout") {
			defer r.within(r.commandTimeout)()
		}
		defer r.untilInterrupted()()
		return saveFile(path, release, func(file *os.File) (err error) {
			status, _, statusErr := r.localStatus()
			if isWaitsError(statusErr) { // etcd's client would ask for the snapshot again and again
				return errors.Join(statusErr, file.Close())
			}
			version, err = receiveSnapshot(r, file, status.GetDbSize())
			if err = errors.Join(err, file.Close()); err != nil {
				return err
			}
			if statusErr != nil {
				r.warnOfAge(anyMember, nil)
			}
			return keepNewer(r, path, file.Name(), status.GetHeader().GetRevision())
		})
	})
	return version, err
}

// findCurrentMember returns the first endpoint whose member is current. Only a person chooses one that is not.
func findCurrentMember(r request) (endpoint string, err error) {
	for _, endpoint = range r.endpoints {
		err = r.connect([]string{endpoint}, func(r request) error {
			member, err := timedCall(r, request.confirm)
			if err != nil || member.GetCurrent() {
				return rpctypes.Error(err)
			}
			return errors.New(r.whyNotCurrent(member))
		})
		if err == nil || storeerr.IsAccess(err) || r.ctx.Err() != nil {
			return endpoint, err
		}
		r.notef("Warning: skipping %s: %v", endpoint, err)
	}
	r.notef("Note: to save a member that reaches no majority, name it in --endpoints, and use --secret-file instead of --credentials.")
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
func receiveSnapshot(r request, file *os.File, size int64) (version string, err error) {
	snapshot, err := r.SnapshotWithVersion(r.ctx)
	if err != nil {
		return "", rpctypes.Error(err) // it is the status of the call
	}
	defer snapshot.Snapshot.Close() // it was only read
	bar := pb.New64(size).SetWriter(r.stderr).Set(pb.Bytes, true)
	if logging.IsTerminal(r.stderr) {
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
