package disk

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// TestDir checks that errors have the whole path.
func TestDir(t *testing.T) {
	missing := path.Join(t.TempDir(), "missing")
	if _, err := fs.ReadDir(Dir(missing), "."); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), missing) {
		t.Errorf("a missing directory: %v, want an error that names %s", err, missing)
	}
	if err := fstest.TestFS(Dir("."), "disk_test.go"); err != nil {
		t.Error(err)
	}
}

// TestContract checks both file systems against the contract of FS and File.
func TestContract(t *testing.T) {
	systems := map[string]func(t *testing.T) (FS, string){
		"os": func(t *testing.T) (FS, string) { return OS(), t.TempDir() },
		"memory": func(t *testing.T) (FS, string) {
			return NewMemory(), "/"
		},
	}
	for name, open := range systems {
		t.Run(name, func(t *testing.T) {
			for name, test := range contract {
				t.Run(name, func(t *testing.T) {
					f, root := open(t)
					dir := path.Join(root, "a", "b")
					if err := f.MkdirAll(dir); err != nil {
						t.Fatal(err)
					}
					test(t, f, dir)
				})
			}
		})
	}
}

var contract = map[string]func(t *testing.T, f FS, dir string){
	"files":    contractFiles,
	"allocate": contractAllocate,
	"names":    contractNames,
	"locks":    contractLocks,
	"errors":   contractErrors,
}

func contractFiles(t *testing.T, f FS, dir string) {
	name := path.Join(dir, "x")
	file := create(t, f, name)
	write(t, file, "hello", 3)
	wantSize(t, file, 8)
	wantContent(t, file, "\x00\x00\x00hello")
	if n, err := file.ReadAt(make([]byte, 4), 6); n != 2 || err != io.EOF { //nolint:errorlint // package io compares with ==
		t.Errorf("read over the end: %d, %v; want 2, EOF", n, err)
	}
	if n, err := file.ReadAt(make([]byte, 1), 8); n != 0 || err != io.EOF { //nolint:errorlint // package io compares with ==
		t.Errorf("read at the end: %d, %v; want 0, EOF", n, err)
	}
	if err := file.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := file.WriteAt([]byte("x"), 0); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("write after close: %v", err)
	}
	again := open(t, f, name)
	wantContent(t, again, "\x00\x00\x00hello")
	write(t, again, "w", 0)
	wantContent(t, again, "w\x00\x00hello")
	if err := again.Close(); err != nil {
		t.Fatal(err)
	}
}

func contractAllocate(t *testing.T, f FS, dir string) {
	name := path.Join(dir, "x")
	file := create(t, f, name)
	defer file.Close()
	write(t, file, "hello", 0)
	const size = 1 << 20
	for _, n := range []int64{size, 2} { // the second call must not shorten the file
		err := file.Allocate(n)
		if errors.Is(err, errors.ErrUnsupported) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		wantContent(t, file, "hello"+strings.Repeat("\x00", size-len("hello")))
	}
	if got := f.Allocated(name); got != 0 && got < size {
		t.Errorf("the file takes %d bytes of the disk, want %d", got, size)
	}
}

func contractNames(t *testing.T, f FS, dir string) {
	one, two := path.Join(dir, "one"), path.Join(dir, "two")
	file := create(t, f, one)
	write(t, file, "1", 0)
	if err := create(t, f, two).Close(); err != nil {
		t.Fatal(err)
	}
	wantNames(t, f, dir, "one", "two")
	if err := f.Rename(one, two); err != nil {
		t.Fatal(err)
	}
	wantNames(t, f, dir, "two")
	write(t, file, "2", 1)
	moved := open(t, f, two)
	wantContent(t, moved, "12")
	if err := f.Remove(two); err != nil {
		t.Fatal(err)
	}
	wantNames(t, f, dir)
	wantContent(t, moved, "12")
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	if err := moved.Close(); err != nil {
		t.Fatal(err)
	}
	if err := f.SyncDir(dir); err != nil {
		t.Fatal(err)
	}
	if err := f.MkdirAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := f.Remove(dir); err != nil {
		t.Fatal(err)
	}
	wantNames(t, f, path.Dir(dir))
}

func contractLocks(t *testing.T, f FS, dir string) {
	name := path.Join(dir, "lock")
	held, err := f.Lock(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Lock(name); !errors.Is(err, ErrLocked) {
		t.Errorf("second lock: %v, want ErrLocked", err)
	}
	if err := held.Close(); err != nil {
		t.Fatal(err)
	}
	held, err = f.Lock(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := held.Close(); err != nil {
		t.Fatal(err)
	}
}

func contractErrors(t *testing.T, f FS, dir string) {
	name, missing := path.Join(dir, "x"), path.Join(dir, "missing")
	if err := create(t, f, name).Close(); err != nil {
		t.Fatal(err)
	}
	_, createExisting := f.Create(name)
	_, createOrphan := f.Create(path.Join(missing, "x"))
	_, openMissing := f.Open(missing)
	_, listMissing := f.List(missing)
	for _, c := range []struct {
		what      string
		got, want error
	}{
		{"create existing", createExisting, fs.ErrExist},
		{"create without directory", createOrphan, fs.ErrNotExist},
		{"open missing", openMissing, fs.ErrNotExist},
		{"list missing", listMissing, fs.ErrNotExist},
		{"remove missing", f.Remove(missing), fs.ErrNotExist},
		{"rename missing", f.Rename(missing, name), fs.ErrNotExist},
		{"sync missing directory", f.SyncDir(missing), fs.ErrNotExist},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: %v, want %v", c.what, c.got, c.want)
		}
	}
	if f.Remove(dir) == nil {
		t.Error("Remove deletes a directory that is not empty")
	}
	if f.MkdirAll(path.Join(name, "y")) == nil {
		t.Error("MkdirAll creates a directory inside a file")
	}
}

func create(t testing.TB, f FS, name string) File {
	t.Helper()
	file, err := f.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func open(t testing.TB, f FS, name string) File {
	t.Helper()
	file, err := f.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func write(t testing.TB, file File, s string, off int64) {
	t.Helper()
	if n, err := file.WriteAt([]byte(s), off); n != len(s) || err != nil {
		t.Fatalf("write: %d, %v", n, err)
	}
}

func content(t testing.TB, file File) []byte {
	t.Helper()
	size, err := file.Size()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, size)
	if n, err := file.ReadAt(b, 0); n != len(b) || err != nil && !errors.Is(err, io.EOF) {
		t.Fatalf("read: %d, %v", n, err)
	}
	return b
}

func wantContent(t testing.TB, file File, want string) {
	t.Helper()
	if got := content(t, file); !bytes.Equal(got, []byte(want)) {
		t.Errorf("content %q, want %q", got, want)
	}
}

func wantSize(t testing.TB, file File, want int64) {
	t.Helper()
	if got, err := file.Size(); err != nil || got != want {
		t.Errorf("size %d, %v; want %d", got, err, want)
	}
}

func wantNames(t testing.TB, f FS, dir string, want ...string) {
	t.Helper()
	got, err := f.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got, want) {
		t.Errorf("names %q, want %q", got, want)
	}
}
