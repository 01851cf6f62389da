package address

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
)

// connectTimeout limits the test whether a listed machine answers.
const connectTimeout = time.Second

// Network is the network as one machine sees it.
type Network interface {
	Hostname() string
	Lookup(ctx context.Context, name string) ([]netip.Addr, error)
	// Has reports whether an address belongs to this machine, and is ready for use.
	Has(ip netip.Addr) bool
	// OnLink reports whether an address is in the subnet of an interface.
	OnLink(ip netip.Addr) bool
	// Source returns the address from which this machine would send to a target, and no temporary one if it has another.
	Source(target netip.Addr) (netip.Addr, error)
	// Reachable reports whether a machine accepts or refuses a TCP connection to host:port.
	Reachable(ctx context.Context, address string) bool
}

// system asks the operating system. Has and Source connect a UDP socket, which sends nothing. Unlike a list of the
// interfaces, that also works in a sandbox without netlink.
type system struct{}

func (system) Hostname() string {
	name, _ := os.Hostname() // without one, no listed name is this host's
	return name
}

func (system) Lookup(ctx context.Context, name string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", name)
}

// Has does not rely on bind alone, which accepts any address with ip_nonlocal_bind. IPv4 then refuses to connect from a foreign
// address. IPv6 does not, but it reaches an own address from that address.
func (system) Has(ip netip.Addr) bool {
	var d net.Dialer
	if ip.Is4() {
		d.LocalAddr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, 0))
	}
	source, err := connect(d, ip)
	return err == nil && source == ip
}

func (system) OnLink(ip netip.Addr) bool {
	addresses, _ := net.InterfaceAddrs() // without them, other proof is needed
	return slices.ContainsFunc(addresses, func(a net.Addr) bool {
		subnet, ok := a.(*net.IPNet)
		return ok && subnet.Contains(ip.AsSlice())
	})
}

func (system) Source(target netip.Addr) (netip.Addr, error) {
	return connect(net.Dialer{Control: preferStable}, target)
}

func (system) Reachable(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, "tcp", address)
	if err == nil {
		conn.Close() // only the result of the dial matters
	}
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}

// connect returns the local address of a UDP socket that is connected to a target.
func connect(d net.Dialer, target netip.Addr) (netip.Addr, error) {
	const discardPort = 9
	conn, err := d.Dial("udp", netip.AddrPortFrom(target, discardPort).String())
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
}
