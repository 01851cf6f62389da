package main

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner/ownertest"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/testenv"
)

// inProcess runs one command line in this process.
func inProcess(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = run(t.Context(), args, strings.NewReader(""), &out, &errs)
	return code, out.String(), errs.String()
}

// etcdBackup is a backup that etcd 3.7.3 has written.
func etcdBackup(t *testing.T) []byte {
	t.Helper()
	packed, err := os.Open("../../coordd/internal/storage/restore/testdata/etcd-3.7.3.db.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	r, err := gzip.NewReader(packed)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func backupFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "backup.db")
	if err := os.WriteFile(path, etcdBackup(t), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// snapshotServer streams a backup in parts. It returns err instead of the last part.
type snapshotServer struct {
	pb.UnimplementedMaintenanceServer
	data []byte
	err  error
}

func (s *snapshotServer) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	store, sum := s.data[:len(s.data)-sha256.Size], s.data[len(s.data)-sha256.Size:]
	for len(store) > 0 {
		n := min(10_000, len(store))
		response := &pb.SnapshotResponse{Blob: store[:n], RemainingBytes: uint64(len(store) - n), Version: "3.7.0"}
		if err := stream.Send(response); err != nil {
			return err
		}
		store = store[n:]
	}
	if s.err != nil {
		return s.err
	}
	return stream.Send(&pb.SnapshotResponse{Blob: sum})
}

// start returns the server's address.
func (s *snapshotServer) start(t *testing.T) string {
	t.Helper()
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, s)
	return serveOnLoopback(t, server)
}

func TestSnapshotSave(t *testing.T) {
	data := etcdBackup(t)
	endpoint := (&snapshotServer{data: data}).start(t)
	path := filepath.Join(t.TempDir(), "saved.db")
	if err := errors.Join(os.WriteFile(path+".part", nil, 0o600), os.Chmod(path+".part", 0o644)); err != nil {
		t.Fatal(err)
	}
	code, out, errs := inProcess(t, "--endpoints", endpoint, "snapshot", "save", path)
	if want := "Snapshot saved at " + path + "\nServer version 3.7.0\n"; code != 0 || out != want {
		t.Errorf("exit code %d, output %q, want %q; %s", code, out, want, errs)
	}
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the file differs from the backup (%v)", err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file is %v, %v; want that only its owner may read it", info, err)
	}
	if _, err := os.Stat(path + ".part"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the partial file still exists: %v", err)
	}
}

// TestSnapshotSaveFails checks that an incomplete or wrong snapshot never gets the final name, and that an existing
// file with that name remains.
func TestSnapshotSaveFails(t *testing.T) {
	data := etcdBackup(t)
	wrong := bytes.Clone(data)
	wrong[len(wrong)-1] ^= 1
	for _, tc := range []struct {
		name   string
		server *snapshotServer
		args   []string
		says   string
		code   int
	}{
		{"stream breaks", &snapshotServer{data: data, err: errors.New("disk on fire")}, nil, "disk on fire", exit.Interrupted},
		{"damaged in transit", &snapshotServer{data: wrong}, nil, "checksum is wrong", exit.Interrupted},
		{"no checksum", &snapshotServer{data: data[:len(data)-1]}, nil, "no checksum", exit.Interrupted},
		{"two members", &snapshotServer{data: data}, []string{"--endpoints", "127.0.0.1:1"}, "must name one", exit.Interrupted},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "saved.db")
			if err := os.WriteFile(path, []byte("yesterday's backup"), 0o600); err != nil {
				t.Fatal(err)
			}
			args := append([]string{"--endpoints", tc.server.start(t), "snapshot", "save", path}, tc.args...)
			code, _, errs := inProcess(t, args...)
			if code != tc.code || !strings.Contains(errs, tc.says) {
				t.Errorf("exit code %d, %s; want %d and %q", code, errs, tc.code, tc.says)
			}
			entries, err := os.ReadDir(filepath.Dir(path))
			if err != nil || len(entries) != 1 {
				t.Errorf("the directory has the files %v, %v; want only the earlier backup", entries, err)
			}
			if got, err := os.ReadFile(path); err != nil || string(got) != "yesterday's backup" {
				t.Errorf("the earlier backup has changed to %q, %v", got, err)
			}
		})
	}
}

// TestSnapshotSaveIntoAPipe checks that a pipe is not replaced by a file, and that its reader gets the backup.
func TestSnapshotSaveIntoAPipe(t *testing.T) {
	data := etcdBackup(t)
	server := &snapshotServer{data: data}
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	received := make(chan []byte)
	go func() {
		got, _ := os.ReadFile(pipe)
		received <- got
	}()
	if code, out, errs := inProcess(t, "--endpoints", server.start(t), "snapshot", "save", pipe); code != 0 || out != "" || !strings.Contains(errs, "Snapshot saved") {
		t.Errorf("exit code %d, output %q, %s", code, out, errs)
	}
	if got := <-received; !bytes.Equal(got, data) {
		t.Errorf("the reader got %d bytes, want the backup of %d", len(got), len(data))
	}
	if info, err := os.Stat(pipe); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		t.Errorf("the pipe was replaced: %v, %v", info, err)
	}
}

// TestSnapshotSaveThroughALink checks that a symbolic link is not replaced.
func TestSnapshotSaveThroughALink(t *testing.T) {
	data := etcdBackup(t)
	dir := t.TempDir()
	file, link := filepath.Join(dir, "saved.db"), filepath.Join(dir, "newest.db")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	if code, _, errs := inProcess(t, "--endpoints", (&snapshotServer{data: data}).start(t), "snapshot", "save", link); code != 0 {
		t.Errorf("exit code %d, %s", code, errs)
	}
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the file behind the link is not the backup: %d bytes, %v", len(got), err)
	}
}

func TestSnapshotSaveForEtcd(t *testing.T) {
	endpoint := (&snapshotServer{data: etcdBackup(t)}).start(t)
	path := filepath.Join(t.TempDir(), "saved.db")
	save := func(path, release string) (code int, stdout, stderr string) {
		return inProcess(t, "--endpoints", endpoint, "snapshot", "save", "--for-etcd", release, path)
	}
	for release, version := range map[string]string{"3.5": "", "3.6": "3.6.0", "3.6.8": "3.6.0", "3.7": "3.7.0"} {
		if code, out, errs := save(path, release); code != 0 || !strings.Contains(out, "Written for etcd "+release[:3]+"\n") {
			t.Errorf("for etcd %s: exit code %d, %s%s", release, code, out, errs)
		}
		if code, out, errs := inProcess(t, "snapshot", "status", path); code != 0 || !strings.HasSuffix(out, " "+version+"\n") {
			t.Errorf("the backup for etcd %s is %q, %s; want version %q", release, out, errs, version)
		}
	}
	for _, wrong := range [][2]string{{path, "3.4"}, {path, "3.8"}, {path, "3.60"}, {path, "3.6.x"}, {"/dev/stdout", "3.6"}} {
		if code, _, errs := save(wrong[0], wrong[1]); code != exit.Usage || !strings.Contains(errs, "--for-etcd") {
			t.Errorf("%v: exit code %d, %s; want a refusal that names --for-etcd", wrong, code, errs)
		}
	}
}

func TestSnapshotStatus(t *testing.T) {
	path := backupFile(t)
	for format, want := range map[string]string{
		"simple": "5944feda, 50, 14, 25 kB, 3.7.0\n",
		"json":   `{"hash":1497693914,"revision":50,"totalKey":14,"totalSize":24576,"version":"3.7.0"}` + "\n",
		"fields": "\"Hash\" : 1497693914\n\"Revision\" : 50\n\"Keys\" : 14\n\"Size\" : 24576\n\"Version\" : 3.7.0\n",
	} {
		if code, out, errs := inProcess(t, "snapshot", "status", path, "-w", format); code != 0 || out != want {
			t.Errorf("%s: exit code %d, output %q, want %q; %s", format, code, out, want, errs)
		}
	}
	if code, out, _ := inProcess(t, "snapshot", "status", path, "-w", "table"); code != 0 || !strings.Contains(out, "TOTAL KEYS") {
		t.Errorf("table: exit code %d, output\n%s", code, out)
	}
}

func TestSnapshotRestore(t *testing.T) {
	path := backupFile(t)
	for _, args := range [][]string{
		{"snapshot", "restore"},
		{"snapshot", "restore", path, "other"},
		{"snapshot", "restore", path, "--bump-revision", "0", "--mark-compacted"},
		{"snapshot", "save"},
		{"snapshot", "status", path, "other"},
	} {
		if code, _, errs := inProcess(t, args...); code != exit.Usage {
			t.Errorf("%q: exit code %d, %s; want a refusal", args, code, errs)
		}
	}
	dir := filepath.Join(t.TempDir(), "data")
	args := []string{"snapshot", "restore", path, "--data-dir", dir, "--name", "a", "--bump-revision", "10", "--mark-compacted"}
	if code, out, errs := inProcess(t, args...); code != 0 || out != "" || !strings.Contains(errs, dir) {
		t.Fatalf("exit code %d, output %q, %s", code, out, errs)
	}
	if code, _, errs := inProcess(t, args...); code != exit.Failure || !strings.Contains(errs, "not empty") {
		t.Errorf("restore into a directory that is not empty: exit code %d, %s", code, errs)
	}
	if code, out, errs := inProcess(t, "debug", "hash", "--data-dir", dir); code != 0 || !strings.HasSuffix(out, ", 60, 60\n") {
		t.Errorf("exit code %d, hash %q, %s", code, out, errs)
	}
}

// The backup has revision 50, and is compacted at 30.
func TestRestoreRaisesTheRevision(t *testing.T) {
	path := backupFile(t)
	before, err := datatool.InspectSnapshot(path)
	testenv.Must(t, err)

	for flags, want := range map[string]string{
		"":                   ", 1000000050, 30\n",
		"--mark-compacted":   ", 1000000050, 1000000050\n",
		"--bump-revision 10": ", 60, 30\n",
		"--bump-revision 0":  ", 50, 30\n",
	} {
		dir := filepath.Join(t.TempDir(), "data")
		if code, _, errs := inProcess(t, append([]string{"snapshot", "restore", path, "--data-dir", dir}, strings.Fields(flags)...)...); code != 0 {
			t.Fatalf("%q: exit code %d, %s", flags, code, errs)
		}
		if _, out, errs := inProcess(t, "debug", "hash", "--data-dir", dir); !strings.HasSuffix(out, want) {
			t.Errorf("%q: the hash, revision and compact revision are %q, want %q; %s", flags, out, want, errs)
		}
		if after, err := datatool.InspectSnapshot(filepath.Join(dir, "member/snap/db")); err != nil || after.TotalKey != before.TotalKey {
			t.Errorf("%q: %d keys, %v; want %d", flags, after.TotalKey, err, before.TotalKey)
		}
	}
}

// TestDebugHash compares the hashes with those that etcdutl computed for the same file.
func TestDebugHash(t *testing.T) {
	path := backupFile(t)
	want, err := os.ReadFile("../../coordd/internal/storage/restore/testdata/etcd-3.7.3.hashes")
	if err != nil {
		t.Fatal(err)
	}
	rev := 30
	for line := range strings.Lines(string(want)) {
		if code, out, errs := inProcess(t, "debug", "hash", path, "--rev", strconv.Itoa(rev), "-w", "json"); code != 0 || out != line {
			t.Errorf("revision %d: exit code %d, %s, want %s; %s", rev, code, out, line, errs)
		}
		rev++
	}
	if code, _, errs := inProcess(t, "debug", "hash", path, "--rev", "29"); code != exit.Failure || !strings.Contains(errs, "compacted") {
		t.Errorf("a compacted revision: exit code %d, %s", code, errs)
	}
}

func TestRestoreSaysWhatMayBeNewer(t *testing.T) {
	dir := t.TempDir()
	aside, seen := filepath.Join(dir, "aside-1"), `{"seen":[{"kind":"serving","where":"http://n1"}]}`
	if err := errors.Join(os.Mkdir(aside, 0o700), os.WriteFile(filepath.Join(aside, "sightings"), []byte(seen), 0o600)); err != nil {
		t.Fatal(err)
	}
	code, _, errs := inProcess(t, "snapshot", "restore", backupFile(t), "--skip-hash-check", "--data-dir", dir)
	for _, want := range []string{"Warning: " + aside, "http://n1 belongs to a cluster that still serves", "this file has revision "} {
		if code != 0 || !strings.Contains(errs, want) {
			t.Errorf("exit code %d, %s; want %q", code, errs, want)
		}
	}
}

func TestSaveOfAnEmptyClusterKeepsTheBackup(t *testing.T) {
	endpoint, path := coorddtest.Start(t), backupFile(t)
	for _, warns := range []bool{true, false} {
		if code, _, errs := inProcess(t, "--endpoints", endpoint, "snapshot", "save", path); code != 0 || strings.Contains(errs, "is kept as") != warns {
			t.Fatalf("exit code %d, %s; want a warning: %t", code, errs, warns)
		}
	}
	kept, err := filepath.Glob(path + ".revision-*")
	if err != nil || len(kept) != 1 {
		t.Fatalf("the kept files are %v, %v", kept, err)
	}
	if got, err := os.ReadFile(kept[0]); err != nil || !bytes.Equal(got, etcdBackup(t)) {
		t.Errorf("the kept file differs from the backup (%v)", err)
	}
}

// Root can read every file, and then keeps this one for its revision.
func TestSaveKeepsABackupThatItMayNotRead(t *testing.T) {
	path := backupFile(t)
	testenv.Must(t, os.Chmod(path, 0))
	code, _, errs := inProcess(t, "--endpoints", coorddtest.Start(t), "snapshot", "save", path)
	_, kept, warns := strings.Cut(errs, "is kept as ")
	if code != 0 || !warns {
		t.Fatalf("exit code %d, %s; want a warning", code, errs)
	}
	kept, _, _ = strings.Cut(kept, ".\n")
	testenv.Must(t, os.Chmod(kept, 0o600))
	if got, err := os.ReadFile(kept); err != nil || !bytes.Equal(got, etcdBackup(t)) {
		t.Errorf("the kept file differs from the backup (%v)", err)
	}
}

func TestRestoreGivesTheFilesToTheOwnerOfTheDirectory(t *testing.T) {
	owner := fileowner.Account{UID: 1234, GID: 5678}
	data, log := ownertest.TempDir(t, owner), ownertest.TempDir(t, owner)
	testenv.Must(t, os.Mkdir(filepath.Join(data, "lost+found"), 0o700))
	code, _, stderr := inProcess(t, "snapshot", "restore", backupFile(t), "--data-dir", data, "--wal-dir", log)
	if code != 0 || !strings.Contains(stderr, data+" belong to user") {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	ownertest.Expect(t, owner, data, "member", "member/lock", "member/snap", "member/snap/db")
	ownertest.Expect(t, fileowner.Account{}, data, "lost+found")
	segments, err := os.ReadDir(log)
	testenv.Must(t, err)
	ownertest.Expect(t, owner, log, segments[0].Name())
}
