//go:build !linux

package address

import "syscall"

// preferStable leaves the choice of an address to the system.
func preferStable(_, _ string, _ syscall.RawConn) error { return nil }
