package diagnose

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
)

// Advise says what to repair if err does not: the directory that keeps this process from a file, the address on which it
// cannot listen, or the URL of a server that does not know the requested service. It returns "" for other errors.
func Advise(err error) string {
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return advisePath(failed.Path, failed.Err)
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "listen" {
		return adviseListen(failed)
	}
	switch text := err.Error(); {
	case strings.Contains(text, "unknown service etcdserverpb."):
		return "this is a member's peer URL: give its client URL, which often has port 2379"
	case strings.Contains(text, "unknown service coordpb."):
		return "this is a member's client URL: give its peer URL, which often has port 2380"
	}
	return ""
}

// advisePath says why a call with this path failed.
func advisePath(path string, why error) string {
	path, err := filepath.Abs(path)
	switch {
	case err != nil:
	case errors.Is(why, syscall.ENOTDIR):
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if info, err := os.Stat(path); err == nil && !info.IsDir() {
				return path + " is not a directory"
			}
		}
	case errors.Is(why, fs.ErrPermission):
		return whoami() + " " + denied(path)
	}
	return ""
}

// adviseListen says what to do about an address on which this process cannot listen.
func adviseListen(failed *net.OpError) string {
	socket, isSocket := failed.Addr.(*net.UnixAddr)
	switch {
	case isSocket && errors.Is(failed, syscall.EINVAL):
		return "the path of a socket has at most 107 bytes"
	case isSocket:
		return advisePath(socket.Name, failed.Err)
	case errors.Is(failed, syscall.EADDRINUSE):
		return "give another port, or stop the process that has this one: 'ss -ltnp' shows it"
	case errors.Is(failed, syscall.EADDRNOTAVAIL):
		return "this machine has no such address: give one that 'ip address' shows, or 0.0.0.0 for all"
	case errors.Is(failed, fs.ErrPermission):
		return "give a port above 1023, or set AmbientCapabilities=CAP_NET_BIND_SERVICE in the systemd unit"
	}
	return ""
}

// denied says what this process may not do, and with which file or directory.
func denied(path string) string {
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrPermission) {
		for errors.Is(err, fs.ErrPermission) {
			path = filepath.Dir(path)
			_, err = os.Stat(path)
		}
		return "may not enter " + path
	}
	if err != nil { // the file cannot be made
		return "may not write in " + filepath.Dir(path)
	}
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe without a writer would block
	if err != nil {
		return "may not read " + path
	}
	_ = file.Close() // nothing was read
	return "may not write to " + path
}

func whoami() string {
	if u, err := user.Current(); err == nil {
		return "user " + u.Username
	}
	return fmt.Sprintf("user %d", os.Geteuid())
}
