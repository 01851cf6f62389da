package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// The machine of a cluster that chooses its voters is a member or an observer, and changes between both with the same
// store. The file <data-dir>/member/observer decides: while it exists, the store is the copy of an observer, and any log
// is void. It has the fields of an Observer in hexadecimal. Earlier releases use only the first.

// Observer describes the directory of an observer.
type Observer struct {
	Cluster uint64
	// Last is the last ID of the machine, as a member or an observer. A log in the directory is that of Last, and Epoch was that of
	// the store then.
	Last, Epoch uint64
	// Next is the ID for the next process, if that is decided.
	Next uint64
}

const observerFormat = "%016x %x %x %x"

func (l Layout) observer() string { return filepath.Join(l.Member(), "observer") }

// Observer returns the zero Observer for the directory of a member, and for a new one.
func (l Layout) Observer(files disk.FS) (o Observer, err error) {
	err = files.SyncDir(l.Member()) // a process may have ended in a change of the role, which a power loss could undo
	if err == nil {
		err = disk.ReadFile(files, l.observer(), func(r *io.SectionReader) error {
			n, err := fmt.Fscanf(r, observerFormat, &o.Cluster, &o.Last, &o.Epoch, &o.Next)
			const clusterIDDigits = 16
			if n == 1 && r.Size() == clusterIDDigits { // of an earlier release
				return nil
			}
			return err
		})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Observer{}, fmt.Errorf("datadir: read %s: %w", l.observer(), err)
	}
	return o, nil
}

// BecomeObserver makes the store of a member, or a new store, the copy of an observer. It puts the log aside.
func (l Layout) BecomeObserver(files disk.FS, o Observer) error {
	if err := save(files, l.observer(), fmt.Appendf(nil, observerFormat, o.Cluster, o.Last, o.Epoch, o.Next)); err != nil {
		return err
	}
	return l.QuarantineLog(files, QuarantinedLog{o.Last, o.Epoch})
}

// BecomeMember makes the copy of an observer the store of a member. Its log begins after last, the last entry of the copy.
// Nobody may have the store open for writing.
func (l Layout) BecomeMember(files disk.FS, id Identity, last wal.Position, options wal.Options) error {
	o, err := l.Observer(files)
	if err != nil {
		return err
	}
	if err := l.QuarantineLog(files, QuarantinedLog{o.Last, o.Epoch}); err != nil { // a crash may have left one
		return err
	}
	if err := CreateLog(files, l.Log(), id, last, options); err != nil {
		return err
	}
	return l.remove(files, l.observer())
}

// save makes a file with this content, durably, in place of one that is there. The member's directory must exist.
func save(files disk.FS, name string, data []byte) error {
	partial := name + ".partial"
	_ = files.Remove(partial) // a crash may have left one; if it stays, NewPendingFile fails
	pending, err := disk.NewPendingFile(files, partial)
	if err != nil {
		return fmt.Errorf("datadir: write %s: %w", name, err)
	}
	defer pending.Abort()
	if _, err := pending.Write(data); err != nil {
		return fmt.Errorf("datadir: write %s: %w", name, err)
	}
	if err := pending.Commit(name); err != nil {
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
