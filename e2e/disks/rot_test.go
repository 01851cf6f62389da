//go:build long

package disks_test

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestRotOfTheLog changes single bits in the log of a stopped member. The member must refuse to start and name the
// file, or start without any loss of acknowledged writes.
func TestRotOfTheLog(t *testing.T) {
	need(t)
	t.Parallel()
	bySeed(t, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := lossyFixture(t, 1)
		l := startLoad(t, 4, r.Endpoints()...)
		refused := 0
		for range 4 * *rounds {
			l.await(t, 20)
			if r.rot(t, 0, "*.wal", random) {
				refused++
			}
		}
		if err := r.conclude(t, l); err != nil {
			t.Error(err)
		}
		t.Logf("the member refused to start after %d of %d changes", refused, 4**rounds)
		if refused == 0 {
			t.Error("the member started with every changed bit")
		}
	})
}

// TestRotOfTheStore does the same with the store of one of three members. If the member starts, the bit was unused,
// and the members must not differ.
func TestRotOfTheStore(t *testing.T) {
	need(t)
	t.Parallel()
	bySeed(t, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := lossyFixture(t, 3)
		l := startLoad(t, 4, r.Endpoints()...)
		l.await(t, 300)
		l.end()
		for range *rounds {
			if r.rot(t, 2, "db", random) {
				continue
			}
			if err := r.conclude(t, l); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// rot kills a member, changes a bit of a file, and starts the member again. If it refuses to start, rot changes the
// bit back and starts it.
func (r fixture[D]) rot(t testing.TB, i int, pattern string, random *rand.Rand) (refused bool) {
	t.Helper()
	m, d := r.Members[i], any(r.disks[i]).(*disks.Lossy)
	m.Kill()
	path, offset := rottenByte(t, d, pattern, random)
	mask := byte(1) << random.IntN(8)
	flip(t, filepath.Join(d.Path(), path), offset, mask)
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	if m.AwaitReady(harness.WithTimeout(t, time.Minute)) == nil {
		t.Logf("bit %08b of byte %d of %s: the member starts", mask, offset, path)
		return false
	}
	if words := awaitExit(t, m); !strings.Contains(words, filepath.Join(d.Path(), path)) {
		t.Errorf("bit %08b of byte %d of %s: the error does not name the file: %s", mask, offset, path, words)
	}
	flip(t, filepath.Join(d.Path(), path), offset, mask)
	r.start(t, i)
	return true
}

// rottenByte picks a random byte of a matching file. It skips zeros, which may be unused space.
func rottenByte(t testing.TB, d *disks.Lossy, pattern string, random *rand.Rand) (path string, offset int64) {
	t.Helper()
	var files []string
	err := filepath.WalkDir(d.Path(), func(name string, e fs.DirEntry, err error) error {
		if ok, _ := filepath.Match(pattern, filepath.Base(name)); ok {
			files = append(files, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(files)
	file := files[random.IntN(len(files))]
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	used := len(strings.TrimRight(string(data), "\x00"))
	offset = random.Int64N(int64(used))
	for data[offset] == 0 {
		offset = (offset + 1) % int64(used)
	}
	path, err = filepath.Rel(d.Path(), file)
	if err != nil {
		t.Fatal(err)
	}
	return path, offset
}

// flip changes bits of one byte of a file.
func flip(t testing.TB, file string, offset int64, mask byte) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	_, errRead := f.ReadAt(b[:], offset)
	_, errWrite := f.WriteAt([]byte{b[0] ^ mask}, offset)
	if err := errors.Join(errRead, errWrite, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}
