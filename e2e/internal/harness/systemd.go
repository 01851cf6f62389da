package harness

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// Systemd acts like systemd: it opens sockets, receives notifications and starts coordd.
type Systemd struct {
	t        *testing.T
	Notices  *net.UnixConn
	received chan string
}

// NewSystemd listens for notifications until the test ends.
func NewSystemd(t *testing.T) *Systemd {
	t.Helper()
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	testenv.Must(t, err)
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	testenv.Must(t, err)
	m := &Systemd{t: t, Notices: conn, received: make(chan string, 1000)}
	var receiving sync.WaitGroup
	receiving.Go(func() {
		buffer := make([]byte, 4096)
		for {
			n, err := conn.Read(buffer)
			if err != nil {
				return
			}
			for line := range strings.SplitSeq(string(buffer[:n]), "\n") {
				m.received <- line
			}
		}
	})
	t.Cleanup(func() { conn.Close(); receiving.Wait(); os.RemoveAll(dir) })
	return m
}

// Start runs coordd with sockets, as a service of Type=notify with a watchdog.
func (m *Systemd) Start(sockets []*os.File, names string, flags ...string) (process *exec.Cmd, log *bytes.Buffer) {
	m.t.Helper()
	// LISTEN_PID must be the ID of the process itself.
	cmd := exec.Command("sh", append([]string{"-c", `LISTEN_PID=$$ exec "$0" "$@"`, Program(m.t, Coordd)}, flags...)...)
	cmd.Env = append(os.Environ(),
		"NOTIFY_SOCKET="+m.Notices.LocalAddr().String(), "WATCHDOG_USEC=300000",
		fmt.Sprintf("LISTEN_FDS=%d", len(sockets)), "LISTEN_FDNAMES="+names)
	cmd.ExtraFiles = sockets
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log = new(bytes.Buffer)
	cmd.Stdout, cmd.Stderr = log, log
	testenv.Must(m.t, cmd.Start())
	m.t.Cleanup(func() {
		cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
		if m.t.Failed() {
			m.t.Logf("log:\n%s", log)
		}
	})
	return cmd, log
}

// Await waits for a notification.
func (m *Systemd) Await(want string) {
	m.t.Helper()
	timeout := time.After(Timeout)
	for {
		select {
		case got := <-m.received:
			if got == want {
				return
			}
		case <-timeout:
			m.t.Fatalf("coordd did not send the notification %s", want)
		}
	}
}
