package disk

import "syscall"

// IsDeleted reports whether an open file is known to have no name left, so that its content ends with this process.
func IsDeleted(open File) bool {
	file, ok := open.(osFile)
	if !ok {
		return false
	}
	info, err := file.Stat()
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}
