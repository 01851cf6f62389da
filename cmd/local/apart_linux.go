package local

import "syscall"

// Apart returns attributes that protect a process from Ctrl-C and kill it when its parent ends.
func Apart() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
