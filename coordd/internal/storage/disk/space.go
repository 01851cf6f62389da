package disk

import (
	"errors"
	"syscall"
)

// IsFull reports whether err says that a file system has no space left, or that a quota on it is used up.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// Space is the size of a file system in bytes. The zero Space means that the size is unknown.
type Space struct {
	Free  int64 // for a process without privileges, as df shows it
	Total int64
}

// Known reports whether the file system has told its size.
func (s Space) Known() bool { return s.Total > 0 }

// Floor returns how much must stay free so that a member can write the next entries to its log and its store.
func (s Space) Floor() int64 { return min(4<<20, s.Total/8) }

// Fit returns how much of the wanted bytes to spend on something that only makes a member faster, such as a large log
// segment: at most a sixteenth of the free space, but 256 KiB in any case.
func (s Space) Fit(wanted int64) int64 {
	const unit = 256 << 10
	if !s.Known() {
		return wanted
	}
	return min(wanted, max(s.Free/16/unit, 1)*unit)
}

// Usage describes the file systems of a member's store and log, which may be the same one.
type Usage struct {
	Store, Log Space
	// Copies is the bytes beside the store that a defragmentation or a received snapshot takes for a while.
	Copies int64
	// NoRoomForSnapshot says that the store cannot catch up, because the snapshot that it needs does not fit.
	NoRoomForSnapshot bool
}

// Space implements FS. The size is unknown.
func (*Memory) Space(string) Space { return Space{} }

// Allocated implements FS. It is always 0.
func (*Memory) Allocated(string) int64 { return 0 }
