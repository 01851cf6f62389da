package main

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/disks"
)

// model is a simple model of a file.
type model struct {
	now, synced []byte
}

func (m *model) write(data []byte, off int) {
	if need := off + len(data); need > len(m.now) {
		m.now = append(m.now, make([]byte, need-len(m.now))...)
	}
	copy(m.now[off:], data)
}

func (m *model) truncate(size int) {
	grown := make([]byte, size)
	copy(grown, m.now)
	m.now = grown
}

func newTestFile(t *testing.T) (*disk, *node) {
	t.Helper()
	d := newDisk()
	n := d.newNode(syscall.S_IFREG)
	d.change(entry{d.root, "f", n})
	d.syncDir(d.root)
	return d, n
}

func readAll(n *node) []byte { return n.read(make([]byte, n.size+1), 0) }

// TestFileForgets compares a file with the model, with random writes, truncates, syncs and power cuts. After a cut,
// the file must have the synced data, all data, or one of both for each sector.
func TestFileForgets(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 1))
		d, n := newTestFile(t)
		m := &model{}
		for step := range 60 {
			switch random.IntN(8) {
			case 0, 1, 2, 3:
				data := make([]byte, 1+random.IntN(3000))
				for i := range data {
					data[i] = byte(1 + random.IntN(255))
				}
				off := random.IntN(10_000)
				m.write(data, off)
				n.write(data, int64(off))
			case 4:
				size := random.IntN(12_000)
				m.truncate(size)
				n.truncate(int64(size))
			case 5, 6:
				n.sync()
				m.synced = slices.Clone(m.now)
			case 7:
				keep := []disks.Keep{disks.KeepNone, disks.KeepAll, disks.KeepSome}[random.IntN(3)]
				if err := d.Cut(disks.Cut{Keep: keep, Seed: random.Uint64()}, nil); err != nil {
					t.Fatal(err)
				}
				if err := d.Restore(false, nil); err != nil {
					t.Fatal(err)
				}
				checkSurvivors(t, keep, m, readAll(n))
				m.now = readAll(n)
				m.synced = slices.Clone(m.now)
			}
			if got := readAll(n); !bytes.Equal(got, m.now) {
				t.Fatalf("seed %d step %d: the file differs from the model", seed, step)
			}
		}
	}
}

func checkSurvivors(t *testing.T, keep disks.Keep, m *model, got []byte) {
	t.Helper()
	switch keep {
	case disks.KeepNone:
		if !bytes.Equal(got, m.synced) {
			t.Fatal("with KeepNone, the file does not have exactly the synced data")
		}
	case disks.KeepAll:
		if !bytes.Equal(got, m.now) {
			t.Fatal("with KeepAll, the file has lost data")
		}
	case disks.KeepSome:
		both := func(i int) (old, now byte) {
			if i < len(m.synced) {
				old = m.synced[i]
			}
			if i < len(m.now) {
				now = m.now[i]
			}
			return old, now
		}
		for i, b := range got {
			if old, now := both(i); b != old && b != now && b != 0 {
				t.Fatalf("byte %d is %d, want the synced %d or the written %d", i, b, old, now)
			}
		}
	}
}

// TestFailedSyncLosesItsWrites checks that the writes of a failed sync stay readable until the power cut, but are
// never stored.
func TestFailedSyncLosesItsWrites(t *testing.T) {
	d, n := newTestFile(t)
	write := func(text string, off int64) {
		n.write([]byte(text), off)
	}
	sync := func() {
		n.sync()
	}
	write(strings.Repeat("a", 1024), 0)
	sync()
	write("lost", 0)
	n.failSync()
	write("kept", 512)
	sync()
	if got := string(readAll(n)[:4]); got != "lost" {
		t.Fatalf("before the power cut, the file has %q, want \"lost\"", got)
	}
	if err := d.Cut(disks.Cut{Keep: disks.KeepAll, Seed: 0}, nil); err != nil {
		t.Fatal(err)
	}
	got := readAll(n)
	if string(got[:4]) != "aaaa" || string(got[512:516]) != "kept" {
		t.Fatalf("after the power cut, the file has %q and %q, want \"aaaa\" and \"kept\"", got[:4], got[512:516])
	}
}

// names cuts the power and returns the names in the root directory.
func names(t *testing.T, d *disk, keep disks.Keep, seed uint64) string {
	t.Helper()
	if err := d.Cut(disks.Cut{Keep: keep, Seed: seed}, nil); err != nil {
		t.Fatal(err)
	}
	var all []string
	for name := range d.root.names {
		all = append(all, name)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// TestNamesForget checks that unsynced names are lost, and that a rename never loses both names. With KeepSome, the
// result depends on the seed.
func TestNamesForget(t *testing.T) {
	play := func() *disk {
		d, n := newTestFile(t)
		fresh := d.newNode(syscall.S_IFREG)
		d.change(entry{d.root, "new", fresh})
		d.change(entry{d.root, "f", nil}, entry{d.root, "g", n})
		return d
	}
	if got := names(t, play(), disks.KeepNone, 0); got != "f" {
		t.Errorf("with KeepNone, the names are %q, want f", got)
	}
	if got := names(t, play(), disks.KeepAll, 0); got != "g new" {
		t.Errorf("with KeepAll, the names are %q, want g and new", got)
	}
	seen := map[string]bool{}
	for seed := range uint64(50) {
		seen[names(t, play(), disks.KeepSome, seed)] = true
	}
	for _, want := range []string{"f", "g", "f new", "g new"} {
		if !seen[want] {
			t.Errorf("with KeepSome, no seed leads to the names %q", want)
		}
		delete(seen, want)
	}
	if len(seen) > 0 {
		t.Errorf("with KeepSome, some seeds lead to the wrong names %v", seen)
	}
}

// TestSyncOfRenamedAcrossDirectories checks that the sync of a directory also stores the earlier changes on which a
// rename into it depends.
func TestSyncOfRenamedAcrossDirectories(t *testing.T) {
	d := newDisk()
	from, to := d.newNode(syscall.S_IFDIR), d.newNode(syscall.S_IFDIR)
	d.change(entry{d.root, "from", from})
	d.change(entry{d.root, "to", to})
	d.syncDir(d.root)
	n := d.newNode(syscall.S_IFREG)
	d.change(entry{from, "x", n})
	d.change(entry{from, "x", nil}, entry{to, "x", n})
	d.syncDir(to)
	d.syncDir(from)
	if err := d.Cut(disks.Cut{Keep: disks.KeepNone, Seed: 0}, nil); err != nil {
		t.Fatal(err)
	}
	if from.names["x"] != nil || to.names["x"] != n {
		t.Errorf("after the power cut, directory from has %v and to has %v; want x in to", from.names, to.names)
	}
}

func TestFaultsMatchOperations(t *testing.T) {
	f := faults{rules: []*rule{
		{Fault: disks.Fault{Op: "sync", Path: "*.wal", Nth: 2, Times: 1, Error: "EIO"}},
		{Fault: disks.Fault{Op: "write", Path: "a/snap/db", Error: "ENOSPC"}},
	}}
	for i, c := range []struct {
		op, path string
		fails    bool
	}{
		{"sync", "a/wal/1.wal", false},
		{"write", "a/wal/1.wal", false},
		{"sync", "a/wal/2.wal", true},
		{"sync", "a/wal/2.wal", false},
		{"write", "a/snap/db", true},
		{"write", "b/snap/db", false},
		{"write", "a/snap/db", true},
	} {
		if got := f.hit(c.op, c.path).err != 0; got != c.fails {
			t.Errorf("operation %d, %s of %s: fails = %t", i, c.op, c.path, got)
		}
	}
}
