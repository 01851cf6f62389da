package local

import "syscall"

// Apart returns attributes that protect a process from Ctrl-C and kill it when the thread that started it ends.
func Apart() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
