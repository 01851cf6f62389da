//go:build long

package network

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// newNetwork creates hosts, or skips the test if this machine cannot run them.
func newNetwork(t *testing.T, names ...string) (n *Network, hosts []*Host) {
	t.Helper()
	testenv.Need(t, Lacking())
	n = New(1)
	t.Cleanup(n.Close)
	for _, name := range names {
		h, err := n.AddHost(name)
		if err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	return n, hosts
}

// serve starts an echo server on a host.
func serve(t *testing.T, h *Host) (address string) {
	t.Helper()
	var l net.Listener
	if err := h.Do(func() (err error) {
		l, err = net.Listen("tcp", h.Address+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c) // ends with the connection
			}()
		}
	}()
	return l.Addr().String()
}

func dial(t *testing.T, from *Host, address string) net.Conn {
	t.Helper()
	c, err := from.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// echo sends data and waits until it returns.
func echo(t *testing.T, c net.Conn, size int, timeout time.Duration) error {
	t.Helper()
	said, heard := make([]byte, size), make([]byte, size)
	for i := range said {
		said[i] = byte(i * 7)
	}
	c.SetDeadline(time.Now().Add(timeout))
	go func() { _, _ = c.Write(said) }() // ends with the connection
	if _, err := io.ReadFull(c, heard); err != nil {
		return err
	}
	if string(said) != string(heard) {
		return errors.New("other data came back")
	}
	return nil
}

const (
	soon    = 300 * time.Millisecond // a time without data
	forever = 30 * time.Second
)

func TestCutsAndHeals(t *testing.T) {
	n, h := newNetwork(t, "a", "b", "c")
	c := dial(t, h[0], serve(t, h[1]))
	beside := dial(t, h[2], serve(t, h[1]))
	if err := echo(t, c, 100, forever); err != nil {
		t.Fatalf("before any fault: %v", err)
	}
	for what, rule := range map[string]Rule{
		"both ways": func(from, to *Host) Link { return Link{Cut: from == h[0] || to == h[0]} },
		"requests":  func(from, to *Host) Link { return Link{Cut: from == h[0] && to == h[1]} },
		"replies":   func(from, to *Host) Link { return Link{Cut: from == h[1] && to == h[0]} },
	} {
		lift := n.Impose(rule)
		if err := echo(t, c, 100, soon); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s cut: data arrived, or another error: %v", what, err)
		}
		if err := echo(t, beside, 100, forever); err != nil {
			t.Errorf("%s cut: another link does not work: %v", what, err)
		}
		lift()
		c.SetDeadline(time.Now().Add(forever))
		if _, err := io.ReadFull(c, make([]byte, 100)); err != nil { // the data from before
			t.Errorf("%s healed: the earlier data did not arrive: %v", what, err)
		}
		if err := echo(t, c, 100, forever); err != nil {
			t.Errorf("%s healed: the link does not work: %v", what, err)
		}
	}
}

// TestBadLinks sends data over faulty links. TCP repairs all these faults, so the data must arrive unchanged.
func TestBadLinks(t *testing.T) {
	n, h := newNetwork(t, "a", "b")
	address := serve(t, h[1])
	for what, l := range map[string]Link{
		"no fault":   {},
		"delay":      {Delay: 20 * time.Millisecond},
		"jitter":     {Jitter: 10 * time.Millisecond},
		"loss":       {Loss: 0.05},
		"duplicates": {Duplicate: 0.3},
		"flips":      {Corrupt: 0.03},
	} {
		lift := n.Impose(func(_, _ *Host) Link { return l })
		c := dial(t, h[0], address)
		if err := echo(t, c, 50_000, forever); err != nil {
			t.Errorf("echo over a link with %s: %v", what, err)
		}
		c.Close()
		lift()
	}
}

func TestDelayDelays(t *testing.T) {
	n, h := newNetwork(t, "a", "b")
	c := dial(t, h[0], serve(t, h[1]))
	defer n.Impose(func(_, _ *Host) Link { return Link{Delay: 50 * time.Millisecond} })()
	begin := time.Now()
	if err := echo(t, c, 1, forever); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); took < 100*time.Millisecond {
		t.Errorf("the round trip took %v, with 50 ms each way", took)
	}
}

// TestRulesAddUp checks that all rules apply together, and that each can be lifted.
func TestRulesAddUp(t *testing.T) {
	n := New(1)
	defer n.Close()
	first, second := &Host{}, &Host{}
	liftDelay := n.Impose(func(_, _ *Host) Link { return Link{Delay: 5} })
	liftCut := n.Impose(func(from, _ *Host) Link { return Link{Cut: from == first, Delay: 2} })
	if got, want := n.linkLocked(first, second), (Link{Cut: true, Delay: 7}); got != want {
		t.Errorf("with both rules, the link is %+v, want %+v", got, want)
	}
	if got, want := n.linkLocked(second, first), (Link{Delay: 7}); got != want {
		t.Errorf("in the other direction, the link is %+v, want %+v", got, want)
	}
	liftDelay()
	if got, want := n.linkLocked(first, second), (Link{Cut: true, Delay: 2}); got != want {
		t.Errorf("with one rule, the link is %+v, want %+v", got, want)
	}
	liftCut()
	if got := n.linkLocked(first, second); got != (Link{}) {
		t.Errorf("without rules, the link is %+v, want no faults", got)
	}
}

// TestHostsAreIsolated checks that this machine gets no interface in the network of the hosts.
func TestHostsAreIsolated(t *testing.T) {
	_, h := newNetwork(t, "a")
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range interfaces {
		if string(i.HardwareAddr) == h[0].mac {
			t.Errorf("the interface of a host is outside of its namespace: %v", i)
		}
	}
}
