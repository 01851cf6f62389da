//go:build unix

package main

import (
	"io/fs"
	"os"
	"syscall"
)

// chownLike gives a file the owner and the group of another.
func chownLike(file *os.File, model fs.FileInfo) error {
	owner := ownerOf(model)
	return file.Chown(owner.uid, owner.gid)
}

func ownerOf(info fs.FileInfo) account {
	stat := info.Sys().(*syscall.Stat_t)
	return account{int(stat.Uid), int(stat.Gid)}
}

func hasHardLinks(info fs.FileInfo) bool {
	return !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink > 1
}
