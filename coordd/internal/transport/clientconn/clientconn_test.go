package clientconn

import (
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

// at is a connection from the given address.
type at struct {
	net.Conn
	address net.Addr
}

func (a at) RemoteAddr() net.Addr { return a.address }
func (a at) Close() error         { return nil }

// seating returns a function that gives a connection from an address one of the slots, or returns nil.
func seating(p *ConnLimiter) func(net.Addr) net.Conn {
	s := NewMux(unreached{}, both, p, slog.New(slog.DiscardHandler))
	return func(from net.Addr) net.Conn {
		s.awaitSlot()
		return s.assignSlot(at{address: from})
	}
}

func TestConnectionLimitOfAnAddress(t *testing.T) {
	p := NewConnLimiter(10, 2)
	seat := seating(p)
	for _, c := range []struct {
		ip string
		ok bool
	}{
		{"10.0.0.1", true}, {"10.0.0.1", true}, {"10.0.0.1", false}, {"10.0.0.2", true}, {"::ffff:10.0.0.1", false},
		{"2001:db8::1", true}, {"2001:db8::2", true}, {"2001:db8::3", false}, {"2001:db8:0:1::1", true},
	} {
		if ok := seat(&net.TCPAddr{IP: net.ParseIP(c.ip), Port: 1}) != nil; ok != c.ok {
			t.Errorf("a connection from %s got a slot: %t, want %t", c.ip, ok, c.ok)
		}
	}
	if len(p.taken) != 6 {
		t.Errorf("%d slots are taken, want 6", len(p.taken))
	}
	if origin := seat(&net.UnixAddr{Name: "10.0.0.1:1", Net: "unix"}).RemoteAddr().(*Address).HostID; origin != "" {
		t.Errorf("a local socket has the host %q, want none", origin)
	}
}

func TestOrigin(t *testing.T) {
	for ip, want := range map[string]string{
		"10.0.0.1": "10.0.0.1/32", "::ffff:10.0.0.1": "10.0.0.1/32", "2001:db8::1": "2001:db8::/64", "fe80::1%eth0": "fe80::/64", "host": "",
	} {
		if got := HostID(ip); got != want {
			t.Errorf("Origin(%q) = %q, want %q", ip, got, want)
		}
	}
}

func TestClosingFreesTheAddressOnce(t *testing.T) {
	p := NewConnLimiter(2, 1)
	seat, from := seating(p), &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}
	first := seat(from)
	first.Close()
	first.Close()
	if ok := seat(from) != nil; !ok || len(p.taken) != 1 {
		t.Errorf("after the first connection was closed: seated %t, %d open; want true, 1", ok, len(p.taken))
	}
}

func TestRejectionsAreRateLimitedInTheLog(t *testing.T) {
	var out strings.Builder
	s := NewMux(unreached{}, both, nil, slog.New(slog.NewTextHandler(&out, nil)))
	for range 100 {
		s.reject(at{address: &net.TCPAddr{}}, errHTTP)
	}
	if n := strings.Count(out.String(), "rejected connection"); n != 1 {
		t.Errorf("100 rejections at once made %d log lines, want 1", n)
	}
	later := time.Now().Add(rejectionInterval)
	if n, ok := s.rejections.Allow(later, rejectionInterval); !ok || n != 99 {
		t.Errorf("after the interval: %d skipped, %t; want 99, true", n, ok)
	}
	if _, ok := s.rejections.Allow(later.Add(time.Millisecond), rejectionInterval); ok {
		t.Error("a second rejection was logged within the interval")
	}
}
