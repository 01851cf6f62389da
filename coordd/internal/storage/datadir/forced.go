package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// The empty file <data-dir>/member/forced exists from a forced start with --join until the next start without that flag.
func (l Layout) forced() string { return filepath.Join(l.Member(), "forced") }

// MarkForced notes a forced start, durably.
func (l Layout) MarkForced(files disk.FS) error { return save(files, l.forced(), nil) }

// Forced reports whether the directory has not started without --force-new-cluster since it was forced.
func (l Layout) Forced(files disk.FS) (bool, error) {
	err := disk.ReadFile(files, l.forced(), func(*io.SectionReader) error { return nil })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("datadir: read %s: %w", l.forced(), err)
	}
	return err == nil, nil
}

// ClearForced undoes MarkForced.
func (l Layout) ClearForced(files disk.FS) error {
	if forced, err := l.Forced(files); !forced {
		return err
	}
	return l.remove(files, l.forced())
}
