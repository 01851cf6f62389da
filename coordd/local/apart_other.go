//go:build unix && !linux

package local

import "syscall"

// Apart returns attributes that protect a process from Ctrl-C. Only Linux can also kill it when its
// parent ends.
func Apart() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
