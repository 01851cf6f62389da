package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/isolate"
)

const (
	device          = "/dev/net/tun"
	interfaceName   = "eth0"
	maxHosts        = 250
	addressFormat   = "192.0.2.%d" // reserved for documentation (RFC 5737)
	maxFrameBytes   = 1 << 16
	threadNamespace = "/proc/thread-self/ns/net"
)

// Lacking returns an error if this machine cannot run hosts.
func Lacking() error { return isolate.Lacking([]string{device}, []string{"ip"}, "iproute2") }

// Host is a network namespace with its own address. It is safe for concurrent use.
type Host struct {
	Name    string // for people
	Address string // IPv4

	mac       string
	cable     *os.File // frames in and out
	namespace *os.File
}

// AddHost creates a host and connects it to the network.
func (n *Network) AddHost(name string) (*Host, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	number := len(n.hosts) + 1
	if number > maxHosts {
		return nil, errors.New("network: no free address")
	}
	h := &Host{
		Name: name, Address: fmt.Sprintf(addressFormat, number),
		mac: string([]byte{2, 0, 0, 0, 0, byte(number)}), // the 2 marks a locally administered address
	}
	if err := onOwnThread(h.create); err != nil {
		h.close()
		return nil, fmt.Errorf("network: create host %s: %w", name, err)
	}
	n.hosts = append(n.hosts, h)
	n.tasks.Go(func() { n.listen(h) })
	return h, nil
}

// listen forwards the frames that a host sends until it is closed.
func (n *Network) listen(h *Host) {
	frame := make([]byte, maxFrameBytes)
	for {
		size, err := h.cable.Read(frame)
		if err != nil {
			return
		}
		n.forward(h, frame[:size])
	}
}

// create moves the calling thread to a new namespace and creates its interface.
func (h *Host) create() (err error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	if h.namespace, err = os.Open(threadNamespace); err != nil {
		return err
	}
	if err := h.openTap(); err != nil {
		return fmt.Errorf("%s: %w", device, err)
	}
	for _, command := range []string{
		"link set lo up",
		fmt.Sprintf("link set %s address %s", interfaceName, net.HardwareAddr(h.mac)),
		fmt.Sprintf("addr add %s/24 dev %s", h.Address, interfaceName),
		"link set " + interfaceName + " up",
	} {
		if err := experiment.Exec(exec.Command("ip", strings.Fields(command)...)); err != nil {
			return err
		}
	}
	return nil
}

// openTap creates the interface in the namespace of the calling thread.
func (h *Host) openTap() error {
	request, err := unix.NewIfreq(interfaceName)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open(device, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	h.cable = os.NewFile(uintptr(fd), device) // it can be polled only after the ioctl
	return err
}

func (h *Host) close() {
	h.cable.Close() // without an effect if there is none
	h.namespace.Close()
}

// Do calls f on a thread in the host's namespace. Sockets that f opens and processes that it starts
// belong to the host.
func (h *Host) Do(f func() error) error {
	return onOwnThread(func() error {
		if err := unix.Setns(int(h.namespace.Fd()), unix.CLONE_NEWNET); err != nil { // the host is closed, for example
			return fmt.Errorf("network: enter host %s: %w", h.Name, err)
		}
		return f()
	})
}

// Dial connects from the host to an IP address and a port.
func (h *Host) Dial(ctx context.Context, address string) (c net.Conn, err error) {
	err = h.Do(func() error {
		c, err = (&net.Dialer{}).DialContext(ctx, "tcp", address)
		return err
	})
	return c, err
}

// onOwnThread calls f, which may change the namespace of its thread, and then restores the namespace. If
// that fails, Go ends the thread, because its goroutine ends while it is locked to the thread.
func onOwnThread(f func() error) error {
	var thread errgroup.Group
	thread.Go(func() error {
		runtime.LockOSThread()
		home, err := os.Open(threadNamespace)
		if err != nil {
			runtime.UnlockOSThread()
			return fmt.Errorf("network: %w", err)
		}
		defer home.Close()
		err = f()
		if back := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); back != nil {
			// Processes that f started end with the thread.
			return errors.Join(err, fmt.Errorf("network: return from a host: %w", back))
		}
		runtime.UnlockOSThread()
		return err
	})
	return thread.Wait()
}
