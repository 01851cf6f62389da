package storage

import (
	"fmt"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// Usage measures the file systems of the store and the log.
func (s *Storage) Usage() disk.Usage {
	applied, _ := s.Store.Applied()
	u := disk.Usage{Store: s.FS.Space(s.Snaps.Path), Copies: s.Snaps.CopyBytes(), NoRoomForSnapshot: s.Snaps.Shortage(applied) != nil}
	if u.Log = u.Store; s.Dir.WAL != "" {
		u.Log = s.FS.Space(s.Dir.WAL)
	}
	return u
}

// ReserveGrowth allocates some space behind the store's pages, so that releases and renewals can still be written when another
// program has taken the last byte of the disk. last is the result of the call before; only a store of another size needs more.
func (s *Storage) ReserveGrowth(last int64) (size int64) {
	size, _ = s.Store.Size()
	space := s.FS.Space(s.Snaps.Path)
	if size == last || space.Free < 4*space.Floor() || !space.Known() {
		return last
	}
	_ = disk.Preallocate(s.Snaps.Store(), size, space.Floor()) // not every file system can, and the store works without it
	return size
}

// AdviseSpace adds the next step to the error of a full disk. It returns other errors as they are.
func AdviseSpace(err error) error {
	if !disk.IsFull(err) {
		return err
	}
	return fmt.Errorf("%w. The disk is full, and no acknowledged write is lost. Enlarge the volume or its quota, or delete files of other programs "+
		"from it, but none of coordd. Then start coordd again; its systemd unit does that by itself", err)
}
