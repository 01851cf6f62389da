package backend

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// fragmented returns a store with mostly free pages, and its content.
func fragmented(t *testing.T) (b *bolt, holds string) {
	t.Helper()
	b = mustOpen(t, filepath.Join(t.TempDir(), "db")).(*bolt)
	fill := b.Begin(1, 1)
	for i := range 10000 {
		fill.Put(Key, fmt.Appendf(nil, "%05d", i), make([]byte, 1<<10))
	}
	mustCommit(t, b, fill)
	drop := b.Begin(2, 1)
	for i := range 10000 {
		if i%3 > 0 {
			drop.Delete(Key, fmt.Appendf(nil, "%05d", i))
		}
	}
	mustCommit(t, b, drop)
	return b, contentOf(b)
}

func quiet(int64, int64) {}

func TestDefragmentationFreesSpace(t *testing.T) {
	b, holds := fragmented(t)
	defer mustClose(t, b)
	total, _ := b.Size()
	if err := b.Defragment(t.Context(), quiet); err != nil {
		t.Fatal(err)
	}
	after, inUse := b.Size()
	if after > total/2 || inUse > after {
		t.Errorf("%d bytes after Defragment, %d in use; %d bytes before", after, inUse, total)
	}
	if info, err := os.Stat(b.path); err != nil || info.Size() < after || info.Size() > total+16<<20 {
		t.Errorf("Stat of the file: %v, %v; the store has %d bytes", info, err, after)
	}
	if contentOf(b) != holds {
		t.Error("Defragment changed the content")
	}
	if b.file.db.NoSync {
		t.Error("commits after Defragment are not synced")
	}
}

// TestDefragmentationNeverEnlarges: otherwise it could bring a store beyond its quota.
func TestDefragmentationNeverEnlarges(t *testing.T) {
	b := mustOpen(t, filepath.Join(t.TempDir(), "db")).(*bolt)
	defer mustClose(t, b)
	fill := b.Begin(1, 1)
	for i := range 4 {
		fill.Put(Key, fmt.Append(nil, i), make([]byte, 800<<10))
	}
	mustCommit(t, b, fill)
	before, _ := b.Size()
	if err := b.Defragment(t.Context(), quiet); err != nil {
		t.Fatal(err)
	}
	if after, _ := b.Size(); after > before {
		t.Errorf("%d bytes after Defragment, %d before", after, before)
	}
	if _, err := os.Stat(b.path + defragSuffix); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat of the copy: %v", err)
	}
}

// TestCrashWhileDefragmenting: the process may end at any moment of a defragmentation. The
// next start finds all commits, and removes the partial copy.
func TestCrashWhileDefragmenting(t *testing.T) {
	testenv.Slow(t)
	b, _ := fragmented(t)
	defer mustClose(t, b)
	twin := NewMemory() // gets the same commits
	defer mustClose(t, twin)
	before, all := b.Reader(), twin.Begin(0, 0)
	for bucket := range Buckets {
		for k, v := range before.Ascend(bucket, nil, nil) {
			all.Put(bucket, k, v)
		}
	}
	mustCommit(t, twin, all)
	before.Release()
	moments := 0
	crash := func() {
		moments++
		dir := t.TempDir()
		for _, name := range []string{"db", "db" + defragSuffix} {
			if data, err := os.ReadFile(filepath.Join(filepath.Dir(b.path), name)); err == nil {
				if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		again := mustOpen(t, filepath.Join(dir, "db"))
		defer mustClose(t, again)
		if want := contentOf(twin); contentOf(again) != want || contentOf(b) != want {
			t.Errorf("crash %d: the stores have different content", moments)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, "*")); len(left) != 1 {
			t.Errorf("crash %d: files after the restart: %v, want only db", moments, left)
		}
	}
	commit := func() {
		for _, to := range []Backend{b, twin} {
			batch := to.Begin(uint64(moments+3), 1)
			batch.Put(Key, []byte("during"), fmt.Append(nil, moments))
			batch.Delete(Key, fmt.Appendf(nil, "%05d", 3*moments))
			mustCommit(t, to, batch)
		}
		crash()
	}
	if err := b.Defragment(t.Context(), func(int64, int64) { commit() }); err != nil {
		t.Fatal(err)
	}
	crash()
	commit() // commits go to the copy now
	if moments < 3 {
		t.Errorf("the test made only %d crashes", moments)
	}
}

func TestDefragmentationIsCancelled(t *testing.T) {
	b, holds := fragmented(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := b.Defragment(ctx, func(int64, int64) {
		if err := b.Defragment(ctx, quiet); !errors.Is(err, ErrBusy) {
			t.Errorf("a second Defragment: %v, want ErrBusy", err)
		}
		cancel()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Defragment after a cancel: %v", err)
	}
	checkUntouched(t, b, holds)
	if err := b.Defragment(t.Context(), func(int64, int64) { mustClose(t, b) }); !errors.Is(err, ErrClosed) {
		t.Errorf("Defragment during Close: %v, want ErrClosed", err)
	}
	again := mustOpen(t, b.path).(*bolt)
	checkUntouched(t, again, holds)
	mustClose(t, again)
}

// checkUntouched checks that a failed defragmentation left no file, and that the store
// works.
func checkUntouched(t *testing.T, b *bolt, holds string) {
	t.Helper()
	if contentOf(b) != holds {
		t.Error("a failed Defragment changed the content")
	}
	if left, _ := filepath.Glob(b.path + "?*"); len(left) != 0 {
		t.Errorf("a failed Defragment left files: %v", left)
	}
	mustCommit(t, b, b.Begin(0, 0))
}

func TestDiskFullWhileDefragmenting(t *testing.T) {
	b, holds := fragmented(t)
	defer mustClose(t, b)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	full := limit
	full.Cur = 2 << 20 // the largest size of any file; a write beyond it fails as on a full disk
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &full); err != nil {
		t.Fatal(err)
	}
	err := b.Defragment(t.Context(), quiet)
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err == nil || !strings.Contains(err.Error(), b.path) {
		t.Errorf("Defragment on a full disk: %v, want an error with the path", err)
	}
	checkUntouched(t, b, holds)
	if err := b.Defragment(t.Context(), quiet); err != nil {
		t.Errorf("Defragment with enough space: %v", err)
	}
}

// TestDefragmentKeepsUpWithCommits: a defragmentation ends even if commits are faster than
// its small transactions.
func TestDefragmentKeepsUpWithCommits(t *testing.T) {
	b, err := openOrCreate(filepath.Join(t.TempDir(), "db"), 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	commits := uint64(0)
	commit := func(int64, int64) {
		if commits++; commits > 200 {
			giveUp()
		}
		batch := b.Begin(commits, 1)
		for half := range byte(2) {
			batch.Put(Key, append(binary.BigEndian.AppendUint64(nil, commits), half), make([]byte, copyBytes))
		}
		if err := b.Commit(batch); err != nil {
			t.Fatal(err)
		}
	}
	for range 4 {
		commit(0, 0)
	}
	if err := b.Defragment(ctx, commit); err != nil {
		t.Fatalf("Defragment after %d commits: %v", commits, err)
	}
	r := b.Reader()
	defer r.Release()
	kept := uint64(0)
	for range r.Ascend(Key, nil, nil) {
		kept++
	}
	if kept != 2*commits {
		t.Errorf("%d keys after %d commits of 2 keys", kept, commits)
	}
}

// TestDefragmentLeavesRoom: a defragmentation stops before the disk is full, because
// commits and the WAL need the space.
func TestDefragmentLeavesRoom(t *testing.T) {
	b, err := openOrCreate(filepath.Join(t.TempDir(), "db"), 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	batch := b.Begin(1, 1)
	batch.Put(Key, []byte("k"), []byte("v"))
	if err := b.Commit(batch); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		before, during uint64 // free MiB
		want           error
	}{{1000, 129, nil}, {1000, 127, ErrNoRoom}, {20, 11, nil}, {20, 9, ErrNoRoom}, {0, 20, ErrNoRoom}} {
		b.freeBytes = func(string) (uint64, error) {
			if b.copying == nil {
				return c.before << 20, nil
			}
			return c.during << 20, nil
		}
		if err := b.Defragment(t.Context(), func(int64, int64) {}); !errors.Is(err, c.want) {
			t.Errorf("Defragment that leaves %d of %d MiB = %v, want %v", c.during, c.before, err, c.want)
		}
		if left, _ := filepath.Glob(b.path + "*"); len(left) != 1 {
			t.Errorf("files after Defragment: %v", left)
		}
	}
}
