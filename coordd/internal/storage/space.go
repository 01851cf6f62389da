package storage

import (
	"errors"
	"fmt"
	"syscall"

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

// isDiskFull reports whether err comes from a full file system.
func isDiskFull(err error) bool { return errors.Is(err, syscall.ENOSPC) }

// AdviseSpace adds the next step to the error of a full disk. It returns other errors as they are.
func AdviseSpace(err error) error {
	if !isDiskFull(err) {
		return err
	}
	return fmt.Errorf("%w. The disk is full, and no acknowledged write is lost. Enlarge the volume, or delete files of other programs "+
		"from it, but none of coordd. Then start coordd again; its systemd unit does that by itself", err)
}
