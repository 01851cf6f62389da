// Package bustest gives a test a private message bus in place of the system bus, and a fake logind and systemd on it.
package bustest

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/e2e/testenv"
)

// configuration allows all users everything on one socket.
const configuration = `<busconfig>
  <type>custom</type>
  <listen>unix:path=%s</listen>
  <auth>EXTERNAL</auth>
  <policy context="default">
    <allow user="*"/>
    <allow own="*"/>
    <allow send_destination="*"/>
    <allow send_type="signal"/>
    <allow receive_sender="*"/>
  </policy>
</busconfig>
`

// Bus is a dbus-daemon. All methods except Stop must be called from the test's goroutine,
// and end the test when they fail.
type Bus struct {
	Address string // for DBUS_SYSTEM_BUS_ADDRESS

	t      testing.TB
	config string
	mu     sync.Mutex
	daemon *exec.Cmd // nil while it is stopped
}

// Start starts a bus that ends with the test, and makes it the test's system bus. It sets
// DBUS_SYSTEM_BUS_ADDRESS, so the test cannot run in parallel with others. Without
// dbus-daemon the test is skipped; in CI it fails.
func Start(t testing.TB) *Bus {
	t.Helper()
	b := New(t)
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", b.Address)
	return b
}

// New is [Start] for a bus that only other processes use. It leaves the environment alone.
func New(t testing.TB) *Bus {
	t.Helper()
	testenv.NeedProgram(t, "dbus-daemon")
	dir, err := os.MkdirTemp("", "bus") // the name of a socket must be short
	b, socket := &Bus{t: t, config: filepath.Join(dir, "bus.conf")}, filepath.Join(dir, "socket")
	b.check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	b.check(os.Chmod(dir, 0o755)) // other users may connect
	b.check(os.WriteFile(b.config, fmt.Appendf(nil, configuration, socket), 0o600))
	b.Address = "unix:path=" + socket
	b.Start()
	t.Cleanup(b.Stop)
	return b
}

// Start starts a bus that was stopped, at the same address.
func (b *Bus) Start() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.daemon = exec.Command("dbus-daemon", "--nofork", "--nopidfile", "--nosyslog", "--print-address", "--config-file="+b.config)
	b.daemon.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test that times out runs no cleanup
	var complaints bytes.Buffer
	b.daemon.Stderr = &complaints
	out, err := b.daemon.StdoutPipe()
	b.check(err)
	b.check(b.daemon.Start())
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		_ = b.daemon.Wait() // it was killed
		b.daemon = nil
		b.t.Fatalf("start dbus-daemon: %v\n%s", err, &complaints)
	}
}

// Stop kills the bus, which ends every connection. A second call does nothing.
func (b *Bus) Stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.daemon != nil {
		b.daemon.Process.Kill()
		_ = b.daemon.Wait() // it was killed
		b.daemon = nil
	}
}

// Connect opens a connection that ends with the test.
func (b *Bus) Connect() *dbus.Conn {
	b.t.Helper()
	conn, err := dbus.Connect(b.Address)
	b.check(err)
	b.t.Cleanup(func() { conn.Close() })
	return conn
}

// Serve connects, exports the methods of v at a path and under an interface, and requests
// a name.
func (b *Bus) Serve(name string, path dbus.ObjectPath, iface string, v any) *dbus.Conn {
	b.t.Helper()
	conn := b.Connect()
	b.check(conn.Export(v, path, iface))
	reply, err := conn.RequestName(name, dbus.NameFlagDoNotQueue)
	if err != nil || reply != dbus.RequestNameReplyPrimaryOwner {
		b.t.Fatalf("own %s: %v, %v", name, reply, err)
	}
	return conn
}

// ServeProperties lets v answer for the properties of all objects at and below a path.
func (b *Bus) ServeProperties(conn *dbus.Conn, path dbus.ObjectPath, v any) {
	b.t.Helper()
	b.check(conn.ExportSubtree(v, path, "org.freedesktop.DBus.Properties"))

	// The library looks up a subtree without the lock of its export. A round trip orders the export before all later calls.
	b.check(conn.BusObject().Call("org.freedesktop.DBus.GetId", 0).Err)
}

func (b *Bus) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}
