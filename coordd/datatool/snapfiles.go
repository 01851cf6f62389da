package datatool

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore/backend"
)

// SnapFile is a file in a member's directory member/snap.
type SnapFile struct {
	Name    string `json:"name"`
	Size    int64  `json:"size"`            // bytes
	Is      string `json:"is"`              // what the file is, in words
	Index   uint64 `json:"index,omitempty"` // of the last entry that it contains
	Term    uint64 `json:"term,omitempty"`
	Unsound string `json:"unsound,omitempty"` // why it cannot be read
}

// ReadSnapFiles visits the database file, the snapshots received from the leader, and what else is in their directory.
func (d DataDir) ReadSnapFiles(visit func(SnapFile)) error {
	dir := d.layout().Snap()
	return d.whileLocked(dir, "no store to show, see --data-dir", func() error {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			info, err := e.Info()
			if err != nil {
				return err
			}
			visit(describeFile(filepath.Join(dir, e.Name()), info.Size()))
		}
		return nil
	})
}

func describeFile(path string, size int64) SnapFile {
	f := SnapFile{Name: filepath.Base(path), Size: size}
	named, kind := snap.ParseReceived(f.Name)
	check := positionOf
	switch {
	case f.Name == "db":
		f.Is = "the store"
	case kind == snap.Delta:
		f.Is = "changes received from the leader, to be merged"
		check = func(path string) (wal.Position, error) { return named, snap.Verify(path) }
	case kind == snap.Whole:
		f.Is = "a store received from the leader, to be installed"
	case f.Name == "db.defrag":
		f.Is = "the beginning of a defragmentation"
		return f
	case snap.IsPartial(f.Name):
		f.Is = "the beginning of a store that was being received"
		return f
	default:
		f.Is = "not known to this version"
		return f
	}
	at, err := check(path)
	if err == nil && kind != snap.None && at != named {
		err = fmt.Errorf("its name says term %d index %d", named.Term, named.Index)
	}
	if err != nil {
		f.Unsound = err.Error()
	}
	f.Index, f.Term = at.Index, at.Term
	return f
}

// positionOf returns the position in the log that a store contains.
func positionOf(path string) (at wal.Position, err error) {
	b, err := backend.OpenBoltReadOnly(path)
	if err != nil {
		return at, err
	}
	at.Index, at.Term = b.Applied()
	return at, b.Close()
}
