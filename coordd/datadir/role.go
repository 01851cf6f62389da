package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/wal"
)

// The machine of a cluster that chooses its voters is a member or an observer, and changes between both with the same
// store. The file <data-dir>/member/observer decides: while it exists, the store is the copy of an observer, and any log
// is void. Its content is the ID of the cluster.

func (l Layout) observer() string { return filepath.Join(l.Member(), "observer") }

// Observes returns the cluster that the directory has a copy of. It returns 0 for the directory of a member, and for a
// new one.
func (l Layout) Observes(files disk.FS) (cluster uint64, err error) {
	err = files.SyncDir(l.Member()) // a process may have ended in a change of the role, which a power cut could undo
	if err == nil {
		err = disk.ReadFile(files, l.observer(), func(r *io.SectionReader) error {
			text := make([]byte, 16)
			_, err := io.ReadFull(r, text)
			if err == nil {
				cluster, err = strconv.ParseUint(string(text), 16, 64)
			}
			return err
		})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("datadir: read %s: %w", l.observer(), err)
	}
	return cluster, nil
}

// BecomeObserver makes the store of a member, or a new store, the copy of an observer.
func (l Layout) BecomeObserver(files disk.FS, cluster uint64) error {
	if err := save(files, l.observer(), fmt.Appendf(nil, "%016x", cluster)); err != nil {
		return err
	}
	return wal.Remove(files, l.Log())
}

// BecomeMember makes the copy of an observer the store of a member. Its log begins after last, the last entry of the copy.
// Nobody may have the store open for writing.
func (l Layout) BecomeMember(files disk.FS, id Identity, last wal.Position, o wal.Options) error {
	if err := wal.Remove(files, l.Log()); err != nil { // a crash may have left one
		return err
	}
	if err := CreateLog(files, l.Log(), id, last, o); err != nil {
		return err
	}
	return l.remove(files, l.observer())
}

// save makes a file with this content, durably, in place of one that is there. The member's directory must exist.
func save(files disk.FS, name string, data []byte) error {
	partial := name + ".partial"
	_ = files.Remove(partial) // a crash may have left one; if it stays, NewDraft fails
	draft, err := disk.NewDraft(files, partial)
	if err == nil {
		defer draft.Abort()
		_, err = draft.Write(data)
	}
	if err == nil {
		err = draft.Commit(name)
	}
	if err != nil {
		return fmt.Errorf("datadir: write %s: %w", name, err)
	}
	return nil
}

// remove removes a file durably; it is no error if there is none.
func (l Layout) remove(files disk.FS, name string) error {
	err := files.Remove(name)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = files.SyncDir(l.Member())
	}
	if err != nil {
		return fmt.Errorf("datadir: remove %s: %w", name, err)
	}
	return nil
}
