package memfs

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"
)

// model is a simple model of a file.
type model struct {
	now, synced []byte
	between     [][]byte // each content since the last sync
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

func newTestFile() (*Tree, *Node) {
	d := New()
	n := d.Create(Link{d.Root, "f"}, false)
	d.Sync(d.Root)
	return d, n
}

func readAll(n *Node) []byte { return bytes.Clone(n.data) }

// TestFileForgets compares a file with the model, with random writes, truncates, syncs and power losses. After a cut,
// the file must have the synced data, all data, or for each byte a value that it had since the last sync.
func TestFileForgets(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 1))
		d, n := newTestFile()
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
				n.Write(data, int64(off))
				m.between = append(m.between, slices.Clone(m.now))
			case 4:
				size := random.IntN(12_000)
				m.truncate(size)
				n.Truncate(int64(size))
			case 5, 6:
				d.Sync(n)
				m.synced, m.between = slices.Clone(m.now), nil
			case 7:
				keep := []Keep{KeepNone, KeepAll, KeepSome}[random.IntN(3)]
				d.CutPower(keep, random.Uint64())
				checkSurvivors(t, keep, m, readAll(n))
				m.now = readAll(n)
				m.synced, m.between = slices.Clone(m.now), nil
			}
			if got := readAll(n); !bytes.Equal(got, m.now) {
				t.Fatalf("seed %d step %d: the file differs from the model", seed, step)
			}
		}
	}
}

func checkSurvivors(t *testing.T, keep Keep, m *model, got []byte) {
	t.Helper()
	switch keep {
	case KeepNone:
		if !bytes.Equal(got, m.synced) {
			t.Fatal("with KeepNone, the file does not have exactly the synced data")
		}
	case KeepAll:
		if !bytes.Equal(got, m.now) {
			t.Fatal("with KeepAll, the file has lost data")
		}
	case KeepSome:
		for i, b := range got {
			had := func(data []byte) bool { return i < len(data) && data[i] == b }
			if b != 0 && !had(m.synced) && !slices.ContainsFunc(m.between, had) {
				t.Fatalf("byte %d is %d, which was neither synced nor written", i, b)
			}
		}
	}
}

// TestFailedSyncLosesItsWrites checks that the writes of a failed sync stay readable until the power cut, but that no
// later sync stores them.
func TestFailedSyncLosesItsWrites(t *testing.T) {
	d, n := newTestFile()
	write := func(text string, off int64) { n.Write([]byte(text), off) }
	write(strings.Repeat("a", 1024), 0)
	d.Sync(n)
	write("lost", 0)
	n.FailSync()
	write("kept", 512)
	d.Sync(n)
	if got := string(readAll(n)[:4]); got != "lost" {
		t.Fatalf("before the power cut, the file has %q, want \"lost\"", got)
	}
	d.CutPower(KeepNone, 0)
	got := readAll(n)
	if string(got[:4]) != "aaaa" || string(got[512:516]) != "kept" {
		t.Fatalf("after the power cut, the file has %q and %q, want \"aaaa\" and \"kept\"", got[:4], got[512:516])
	}
}

// names cuts the power and returns the names in the root directory.
func names(d *Tree, keep Keep, seed uint64) string {
	d.CutPower(keep, seed)
	return strings.Join(d.Root.Names(), " ")
}

// TestNamesForget checks that unsynced names are lost, and that a rename never loses both names. With KeepSome, the
// result depends on the seed.
func TestNamesForget(t *testing.T) {
	play := func() *Tree {
		d, _ := newTestFile()
		d.Create(Link{d.Root, "new"}, false)
		if err := d.Rename(Link{d.Root, "f"}, Link{d.Root, "g"}); err != nil {
			t.Fatal(err)
		}
		return d
	}
	if got := names(play(), KeepNone, 0); got != "f" {
		t.Errorf("with KeepNone, the names are %q, want f", got)
	}
	if got := names(play(), KeepAll, 0); got != "g new" {
		t.Errorf("with KeepAll, the names are %q, want g and new", got)
	}
	seen := map[string]bool{}
	for seed := range uint64(50) {
		seen[names(play(), KeepSome, seed)] = true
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
	d := New()
	from, to := d.Create(Link{d.Root, "from"}, true), d.Create(Link{d.Root, "to"}, true)
	d.Sync(d.Root)
	n := d.Create(Link{from, "x"}, false)
	if err := d.Rename(Link{from, "x"}, Link{to, "x"}); err != nil {
		t.Fatal(err)
	}
	d.Sync(to)
	d.Sync(from)
	d.CutPower(KeepNone, 0)
	if from.names["x"] != nil || to.names["x"] != n {
		t.Errorf("after the power cut, directory from has %v and to has %v; want x in to", from.names, to.names)
	}
}

// An observer without a disk receives its copy as a file. That must be gone when the copy is loaded.
func TestVolatileTreeForgetsRemovedFile(t *testing.T) {
	tree := New()
	tree.Volatile = true
	at := Link{Dir: tree.Root, Name: "file"}
	file := weak.Make(tree.Create(at, false))
	tree.Sync(tree.Root)
	if err := tree.Remove(at); err != nil {
		t.Fatal(err)
	}
	if runtime.GC(); file.Value() != nil {
		t.Error("the removed file is still in memory")
	}
	runtime.KeepAlive(tree)
}
