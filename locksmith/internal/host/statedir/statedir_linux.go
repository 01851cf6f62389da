package statedir

import (
	"os"

	"golang.org/x/sys/unix"
)

func isInMemory(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && (fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC)
}

// giveToOwnerOf gives a file that root has created to the owner of a directory.
func giveToOwnerOf(dir string, file *os.File) error {
	var info unix.Stat_t
	if err := unix.Stat(dir, &info); err != nil {
		return &os.PathError{Op: "stat", Path: dir, Err: err}
	}
	if os.Geteuid() != 0 || info.Uid == 0 {
		return nil
	}
	return file.Chown(int(info.Uid), int(info.Gid))
}
