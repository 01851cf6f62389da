package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/kvcore/backend"
)

func debugSnapCommand(f *pflag.FlagSet) command {
	dir := bindDataDir(f)
	return command{
		use:   "snap",
		short: "Show the store, and the stores received from the leader",
		long: `Show the files in member/snap and check the stores for damage. The files are:

  - the current store
  - stores received from the leader, which replace the current one
  - rests of interrupted transfers, which the member deletes when it starts`,
		example: `  coordctl debug snap --data-dir /var/lib/coordd`,
		offline: true,
		formats: recordFormats,
		run: func(r request) error {
			return whileLocked(dir, dir.Snap(), "no store to show, see --data-dir", func() error {
				entries, err := os.ReadDir(dir.Snap())
				for _, e := range entries {
					info, err := e.Info()
					if err != nil {
						return err
					}
					file := describeFile(filepath.Join(dir.Snap(), e.Name()), info.Size())
					r.record(file, "%s", file)
				}
				return err
			})
		},
	}
}

// snapFile is a file in a member's snap directory.
type snapFile struct {
	Name    string `json:"name"`
	Size    int64  `json:"size"` // bytes
	Is      string `json:"is"`
	Index   uint64 `json:"index,omitempty"` // of the last entry that it contains
	Term    uint64 `json:"term,omitempty"`
	Unsound string `json:"unsound,omitempty"` // why it cannot be read
}

func describeFile(path string, size int64) snapFile {
	f := snapFile{Name: filepath.Base(path), Size: size}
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

func (f snapFile) String() string {
	text := fmt.Sprintf("%s  %s  %s", f.Name, humanBytes(f.Size), f.Is)
	if f.Index > 0 {
		text += fmt.Sprintf(", up to entry %d of term %d", f.Index, f.Term)
	}
	if f.Unsound != "" {
		text += ": UNSOUND: " + f.Unsound
	}
	return text
}
