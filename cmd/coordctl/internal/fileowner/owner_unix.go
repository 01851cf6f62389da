//go:build unix

package fileowner

import (
	"io/fs"
	"os"
	"syscall"
)

// ChownLike gives a file the owner and the group of another.
func ChownLike(file *os.File, model fs.FileInfo) error {
	owner := Of(model)
	return file.Chown(owner.UID, owner.GID)
}

// Of returns the owner and the group of a file.
func Of(info fs.FileInfo) Account {
	stat := info.Sys().(*syscall.Stat_t)
	return Account{int(stat.Uid), int(stat.Gid)}
}

// HasHardLinks reports whether a file has a second name.
func HasHardLinks(info fs.FileInfo) bool {
	return !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink > 1
}
