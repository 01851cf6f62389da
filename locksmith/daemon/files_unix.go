//go:build unix

package daemon

import "syscall"

const noFollow = syscall.O_NOFOLLOW

func makePrivate(fd uintptr) error { return syscall.Fchmod(int(fd), 0o600) }
