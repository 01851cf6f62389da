package snap_test

import (
	"bytes"
	"errors"
	"io"
	"path"
	"slices"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

const dir = "/data/member/snap"

var position = wal.Position{Index: 0x2a, Term: 3}

func open(t *testing.T, fs disk.FS) *snap.Dir {
	t.Helper()
	d, err := snap.Open(fs, dir)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// receive receives a whole store in two pieces.
func receive(d *snap.Dir, p wal.Position, content []byte) error {
	return receiveKind(d, p, snap.Whole, content)
}

func receiveKind(d *snap.Dir, p wal.Position, kind snap.Kind, content []byte) error {
	r, err := d.Receive()
	if err != nil {
		return err
	}
	defer r.Abort()
	half := len(content) / 2
	for _, piece := range [][]byte{content[:half], content[half:]} {
		if _, err := r.Write(piece); err != nil {
			return err
		}
	}
	return r.Commit(p, kind)
}

func write(t *testing.T, fs disk.FS, name string, content []byte) {
	t.Helper()
	f, err := fs.Create(path.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Sync(), fs.SyncDir(dir)); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, fs disk.FS, name string) []byte {
	t.Helper()
	f, err := fs.Open(path.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(io.NewSectionReader(f, 0, size))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func names(t *testing.T, fs disk.FS) []string {
	t.Helper()
	list, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestReceiveAndInstall(t *testing.T) {
	fs := disk.NewMemory()
	d := open(t, fs)
	write(t, fs, "db", []byte("old"))
	if err := receive(d, position, []byte("the new store")); err != nil {
		t.Fatal(err)
	}
	if got, want := names(t, fs), []string{"0000000000000003-000000000000002a.snap.db", "db"}; !slices.Equal(got, want) {
		t.Errorf("files %q, want %q", got, want)
	}
	if kind, err := d.Pending(position); kind != snap.Whole || err != nil {
		t.Errorf("Pending: %v, %v; want Whole", kind, err)
	}
	if kind, _ := d.Pending(wal.Position{Index: position.Index, Term: position.Term + 1}); kind != snap.None {
		t.Error("Pending reports a snapshot of another term")
	}
	if err := d.Install(position); err != nil {
		t.Fatal(err)
	}
	if got := read(t, fs, "db"); string(got) != "the new store" {
		t.Errorf("the store has %q", got)
	}
	if got := names(t, fs); !slices.Equal(got, []string{"db"}) {
		t.Errorf("files %q after Install, want only db", got)
	}
	if err := d.Install(position); !errors.Is(err, snap.ErrNotReceived) {
		t.Errorf("a second Install: %v, want ErrNotReceived", err)
	}
}

func TestEndedReceiverRefuses(t *testing.T) {
	fs := disk.NewMemory()
	r, err := open(t, fs).Receive()
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(r.Abort(), r.Abort()); err != nil {
		t.Error(err)
	}
	if _, err := r.Write([]byte("more")); err == nil {
		t.Error("Write after Abort succeeded")
	}
	if err := r.Commit(position, snap.Whole); err == nil {
		t.Error("Commit after Abort succeeded")
	}
	if got := names(t, fs); len(got) > 0 {
		t.Errorf("the files %q still exist", got)
	}
}

func TestCleanAndDiscard(t *testing.T) {
	fs := disk.NewMemory()
	open(t, fs)
	write(t, fs, "receive-1.tmp", []byte("left"))
	d := open(t, fs)
	for _, foreign := range []string{"db", "notes.tmp", "1-2.snap.db"} {
		write(t, fs, foreign, []byte("x"))
	}
	later := wal.Position{Index: position.Index + 1, Term: 3}
	for _, p := range []wal.Position{position, later} {
		if err := receive(d, p, []byte("store")); err != nil {
			t.Fatal(err)
		}
	}
	if err := receiveKind(d, later, snap.Delta, []byte("delta")); err != nil {
		t.Fatal(err)
	}
	if err := d.Discard(later); err != nil {
		t.Fatal(err)
	}
	want := []string{"0000000000000003-000000000000002a.snap.db", "1-2.snap.db", "db", "notes.tmp", "receive-1.tmp"}
	if got := names(t, fs); !slices.Equal(got, want) {
		t.Errorf("files after Discard %q, want %q", got, want)
	}
	if err := errors.Join(receiveKind(d, later, snap.Delta, []byte("delta")), d.Clean()); err != nil {
		t.Fatal(err)
	}
	want = []string{"1-2.snap.db", "db", "notes.tmp"}
	if got := names(t, fs); !slices.Equal(got, want) {
		t.Errorf("files after Clean %q, want %q", got, want)
	}
}

func TestDelta(t *testing.T) {
	fs := disk.NewMemory()
	d := open(t, fs)
	if err := d.Merge(position, func(io.ReadSeeker) error { return nil }); !errors.Is(err, snap.ErrNotReceived) {
		t.Errorf("Merge without a delta: %v, want ErrNotReceived", err)
	}
	later := wal.Position{Index: position.Index + 1, Term: 3}
	for _, p := range []wal.Position{position, later} {
		if err := receiveKind(d, p, snap.Delta, []byte("what it lacks")); err != nil {
			t.Fatal(err)
		}
	}
	if kind, err := d.Pending(position); kind != snap.Delta || err != nil {
		t.Errorf("Pending: %v, %v; want Delta", kind, err)
	}
	failed := errors.New("merge failed")
	if err := d.Merge(position, func(io.ReadSeeker) error { return failed }); !errors.Is(err, failed) {
		t.Errorf("Merge with a failing function: %v, want its error", err)
	}
	var content []byte
	err := d.Merge(position, func(delta io.ReadSeeker) (err error) {
		content, err = io.ReadAll(delta)
		return err
	})
	if err != nil || string(content) != "what it lacks" {
		t.Errorf("the delta has %q, %v", content, err)
	}
	if kind, _ := d.Pending(position); kind != snap.None {
		t.Error("the delta is still pending after Merge")
	}
	if kind, _ := d.Pending(later); kind != snap.Delta {
		t.Error("Merge removed a later delta")
	}
}

func TestInstallRemovesEarlierSnapshots(t *testing.T) {
	fs := disk.NewMemory()
	d := open(t, fs)
	earlier := wal.Position{Index: position.Index - 1, Term: 3}
	later := wal.Position{Index: position.Index + 1, Term: 3}
	for _, p := range []wal.Position{earlier, position, later} {
		if err := receive(d, p, []byte("store")); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Install(position); err != nil {
		t.Fatal(err)
	}
	if kind, _ := d.Pending(earlier); kind != snap.None {
		t.Error("Install left an earlier snapshot")
	}
	if kind, _ := d.Pending(later); kind != snap.Whole {
		t.Error("Install removed a later snapshot")
	}
}

// TestCrashAtEveryOperation cuts the power at each operation in turn. Afterwards the store
// is the old one or the complete new one, and a pending snapshot is complete.
func TestCrashAtEveryOperation(t *testing.T) {
	oldStore := bytes.Repeat([]byte("old "), 500)
	newStore := bytes.Repeat([]byte("new! "), 1000)
	outcomes := map[string]int{}
	for seed := range uint64(8) {
		for n, finished := 1, false; !finished; n++ {
			fs := disk.NewMemory()
			d := open(t, fs)
			write(t, fs, "db", oldStore)
			fs.SetFault(powerFailsAt(n))
			committed := receive(d, position, newStore) == nil
			installed := committed && d.Install(position) == nil
			fs.Crash(seed)
			finished = installed

			d = open(t, fs)
			pending, err := d.Pending(position)
			if err != nil {
				t.Fatal(err)
			}
			store := read(t, fs, "db")
			switch {
			case bytes.Equal(store, newStore):
				if !committed {
					t.Fatalf("seed %d, operation %d: a store that was not committed is installed", seed, n)
				}
				outcomes["new"]++
			case !bytes.Equal(store, oldStore):
				t.Fatalf("seed %d, operation %d: the store is neither the old nor the new one", seed, n)
			case installed:
				t.Fatalf("seed %d, operation %d: the installed store is gone", seed, n)
			case committed && pending != snap.Whole:
				t.Fatalf("seed %d, operation %d: the committed store is gone", seed, n)
			case pending == snap.Whole:
				outcomes["pending"]++
				if err := d.Install(position); err != nil {
					t.Fatal(err)
				}
				if !bytes.Equal(read(t, fs, "db"), newStore) {
					t.Fatalf("seed %d, operation %d: the pending store is incomplete", seed, n)
				}
			default:
				outcomes["old"]++
			}
			if err := d.Clean(); err != nil {
				t.Fatal(err)
			}
			if got := names(t, fs); !slices.Equal(got, []string{"db"}) {
				t.Fatalf("seed %d, operation %d: files %q after Clean", seed, n, got)
			}
		}
	}
	for _, outcome := range []string{"old", "pending", "new"} {
		if outcomes[outcome] == 0 {
			t.Errorf("no crash left the store %s: %v", outcome, outcomes)
		}
	}
}

// powerFailsAt lets n-1 operations pass and fails all from the n-th on.
func powerFailsAt(n int) func(disk.Op) error {
	return func(disk.Op) error {
		if n--; n <= 0 {
			return errors.New("no power")
		}
		return nil
	}
}

// smallDisk has 5 MiB free, and each of its files takes one byte.
type smallDisk struct{ disk.FS }

func (smallDisk) Space(string) disk.Space { return disk.Space{Free: 5 << 20, Total: 1 << 30} }
func (smallDisk) Allocated(string) int64  { return 1 }

func TestReceiveLeavesRoom(t *testing.T) {
	d := open(t, smallDisk{disk.NewVolatile()})
	if err := receive(d, position, make([]byte, 3<<20)); !errors.Is(err, snap.ErrNoRoom) || d.CopyBytes() != 0 {
		t.Errorf("a large snapshot: %v, and %d files are left; want %v", err, d.CopyBytes(), snap.ErrNoRoom)
	}
	if err := receive(d, position, []byte("small")); err != nil || d.CopyBytes() != 1 {
		t.Errorf("a small snapshot: %v, and %d files count as copies", err, d.CopyBytes())
	}
	if err := d.Install(position); err != nil || d.CopyBytes() != 0 {
		t.Errorf("the installation: %v, and %d files count as copies", err, d.CopyBytes())
	}
}
