package standby

import (
	"net"
	"os"
	"os/user"
	"strconv"
	"syscall"
)

// isTrusted reports whether the caller is root, the user of this process, or that of the agent.
func isTrusted(conn net.Conn) bool {
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return false
	}
	var caller *syscall.Ucred
	failed := raw.Control(func(fd uintptr) {
		caller, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	if failed != nil || err != nil {
		return false
	}
	if caller.Uid == 0 || int(caller.Uid) == os.Geteuid() {
		return true
	}
	agent, err := user.Lookup(agentUser)
	return err == nil && agent.Uid == strconv.Itoa(int(caller.Uid))
}
