//go:build unix

package main

import (
	"io/fs"
	"os"
	"syscall"
)

// chownLike gives a file the owner and the group of another.
func chownLike(file *os.File, model fs.FileInfo) error {
	stat := model.Sys().(*syscall.Stat_t)
	return file.Chown(int(stat.Uid), int(stat.Gid))
}
