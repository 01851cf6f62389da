//go:build !linux

package disk

// IsDeleted reports whether an open file is known to have no name left. That is never known on this system.
func IsDeleted(File) bool { return false }
