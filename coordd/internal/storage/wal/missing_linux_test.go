package wal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/testenv"
)

// logOnDisk returns a log of several segments in a real directory. Its last entry is 50.
func logOnDisk(t *testing.T) *Log {
	t.Helper()
	options := small
	options.Background = true
	l, err := options.Create(disk.OS(), filepath.Join(t.TempDir(), "wal"), nil, Position{}, nil)
	testenv.Must(t, err)
	t.Cleanup(func() { _ = l.Close() }) // its files may be gone
	testenv.Must(t, saveEach(l, 1, 50))
	l.next <- <-l.next // wait for the prepared segment
	return l
}

func saveEach(l *Log, first, last uint64) error {
	for index := first; index <= last; index++ {
		if err := l.Save(nil, entries(index, index, 1), true); err != nil {
			return err
		}
	}
	return nil
}

func TestMissingSegmentIsReportedAndTheLogGoesOn(t *testing.T) {
	for name, lose := range map[string]func(*Log) error{
		"the directory":      func(l *Log) error { return os.RemoveAll(l.dir) },
		"all files":          func(l *Log) error { return disk.RemoveIf(l.fs, l.dir, func(string) bool { return true }) },
		"the oldest segment": func(l *Log) error { return os.Remove(l.segments[0].Name) },
		"the active segment, for another file": func(l *Log) error {
			if err := os.Remove(l.name); err != nil {
				return err
			}
			return os.WriteFile(l.name, nil, 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := logOnDisk(t)
			testenv.Must(t, l.Release(20))
			if missing := l.MissingSegment(); missing != "" {
				t.Fatalf("a whole log misses %s", missing)
			}
			testenv.Must(t, lose(l))
			if l.MissingSegment() == "" {
				t.Error("the log misses nothing")
			}
			testenv.Must(t, saveEach(l, 51, 100))
		})
	}
}

// A log that was moved can be opened again, so it must not outgrow its segment.
func TestMovedLogStaysWhole(t *testing.T) {
	l := logOnDisk(t)
	moved := l.dir + "-moved"
	testenv.Must(t, os.Rename(l.dir, moved))
	if l.MissingSegment() == "" {
		t.Error("the log misses nothing")
	}
	if saveEach(l, 51, 100) == nil {
		t.Fatal("the log goes on without a new segment")
	}
	reopened, found, err := small.Open(disk.OS(), moved)
	testenv.Must(t, err)
	testenv.Must(t, reopened.Close())
	if found.LastIndex() != l.written.last.Index {
		t.Errorf("the moved log ends at %d, want %d", found.LastIndex(), l.written.last.Index)
	}
}
