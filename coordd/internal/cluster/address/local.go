package address

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// ErrNotYet reports that the network or DNS does not show the address of this machine yet.
var ErrNotYet = errors.New("it does not know its own address yet")

// Local is the address of this machine.
type Local struct {
	Host string       // for the others: a listed name, or the first of IPs
	IPs  []netip.Addr // to listen on; never empty
	// Alias is the loopback address to which this machine resolves Host, if it does. Debian has such a line in /etc/hosts.
	Alias netip.Addr
	Port  string // of the entry that lists this machine; "" if none does
}

func localAt(ip netip.Addr) Local { return Local{Host: ip.String(), IPs: []netip.Addr{ip}} }

// Find returns the address of this machine: one that is listed, or else the one from which it reaches the listed machines.
// last is the Host of its previous start, or "".
//
// While the listed network is down, a default route leads to its addresses too. So an address that is neither listed nor on a
// listed link needs proof: it is last, a listed machine answers, or the operator has given a peer address. Find fails
// with [ErrNotYet].
func (l List) Find(ctx context.Context, last string) (Local, error) {
	entries := l.lookUp(ctx)
	if at := slices.IndexFunc(entries, func(e entry) bool { return e.isName && e.Hostname() == last }); at >= 0 && entries[at].err != nil {
		return Local{}, fmt.Errorf("%w: its name does not resolve: %w", ErrNotYet, entries[at].err)
	}
	if local, ok := l.listed(entries, last); ok {
		return local, nil
	}
	remote := remoteIPs(entries)
	if len(remote) == 0 {
		local, err := l.withoutRemote(entries)
		if ip, notIP := netip.ParseAddr(last); err != nil && notIP == nil && l.network().Has(ip) {
			return localAt(ip), nil // a member knows the others without DNS
		}
		return local, err
	}
	source, err := l.source(remote)
	if err != nil {
		return Local{}, fmt.Errorf("%w: no route to the addresses of --join: %w", ErrNotYet, err)
	}
	if local, ok := l.aliased(entries, source); ok {
		return l.proven(ctx, entries, local)
	}
	if ip, err := netip.ParseAddr(last); err == nil && areNeighbors(ip, source) && l.network().Has(ip) {
		return localAt(ip), nil // the system's choice among several may change
	}
	return l.proven(ctx, entries, localAt(source))
}

// areNeighbors reports whether two addresses are in one subnet of the usual size.
func areNeighbors(a, b netip.Addr) bool {
	const subnetBitsV4, subnetBitsV6 = 24, 64
	bits := subnetBitsV6
	if a.Is4() {
		bits = subnetBitsV4
	}
	return netip.PrefixFrom(a, bits).Contains(b)
}

// listed returns the address of this machine that the list has. Of several, it prefers last, and then the first.
func (l List) listed(entries []entry, last string) (local Local, ok bool) {
	for _, e := range entries {
		if e.isLoopback() {
			continue
		}
		mine := slices.DeleteFunc(slices.Clone(e.ips), func(ip netip.Addr) bool { return !l.network().Has(ip) })
		if len(mine) == 0 {
			continue
		}
		family := l.oneFamily(e.ips)
		first := l.oneFamily(mine)[0]
		if at := slices.IndexFunc(mine, func(ip netip.Addr) bool { return ip.String() == last }); at >= 0 {
			first = mine[at]
		}
		found := localAt(first)
		found.Port = e.Port()
		found.IPs = append(found.IPs, slices.DeleteFunc(slices.Clone(mine), func(ip netip.Addr) bool { return ip == first })...)
		onlyThis := !slices.ContainsFunc(family, func(ip netip.Addr) bool { return !slices.Contains(mine, ip) })
		// A name that may get more machines is no address of this one. But a certificate may need it.
		if e.isName && onlyThis && (!l.mayGrow(entries) || e.Scheme == "https") {
			found.Host = e.Hostname()
		}
		if !ok || found.Host == last {
			local, ok = found, true
		}
	}
	return local, ok
}

// aliased returns this machine under a listed name that it resolves to loopback, and that the others resolve to source.
func (l List) aliased(entries []entry, source netip.Addr) (Local, bool) {
	for _, e := range entries {
		if e.isName && e.isLoopback() && !strings.HasPrefix(e.Hostname(), "localhost") {
			return Local{Host: e.Hostname(), IPs: []netip.Addr{source}, Alias: l.oneFamily(e.ips)[0], Port: e.Port()}, true
		}
	}
	return Local{}, false
}

// withoutRemote returns the address of a machine whose list leads to no other host.
func (l List) withoutRemote(entries []entry) (Local, error) {
	var local []netip.Addr
	for _, e := range entries {
		if e.err != nil {
			return Local{}, fmt.Errorf("%w: %w", ErrNotYet, e.err)
		}
		local = append(local, e.ips...)
	}
	if _, isAlias := l.aliased(entries, netip.Addr{}); isAlias && len(entries) == 1 {
		// Only the default route leads to the addresses that are reserved for documentation.
		source, err := l.source([]netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")})
		if err != nil {
			return Local{}, fmt.Errorf("%w: %s is %s here, and there is no default route", ErrNotYet, entries[0].Hostname(), local[0])
		}
		local, _ := l.aliased(entries, source)
		return local, nil
	}
	if len(local) == 0 { // only sockets are listed
		return localAt(netip.AddrFrom4([4]byte{127, 0, 0, 1})), nil
	}
	source, err := l.source(local)
	if err != nil {
		return Local{}, fmt.Errorf("%w: %w", ErrNotYet, err)
	}
	return localAt(source), nil
}

// proven returns own if its address is known to reach the listed machines.
func (l List) proven(ctx context.Context, entries []entry, local Local) (Local, error) {
	given := len(l.Advertised) > 0 || slices.ContainsFunc(l.Listen, func(listen string) bool {
		ip, _ := ipAndPort(listen)
		return !ip.IsUnspecified()
	})
	if given || slices.ContainsFunc(remoteIPs(entries), l.network().OnLink) || l.anyReachable(ctx, entries) {
		return local, nil
	}
	return Local{}, fmt.Errorf("%w: it is in no network of --join, and no listed machine answers. "+
		"If no VPN or other network is still to come, give --listen-peer-urls %s",
		ErrNotYet, entries[0].at(local.IPs[0].String()))
}

func (l List) anyReachable(ctx context.Context, entries []entry) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var answered atomic.Bool
	var calls sync.WaitGroup
	for _, e := range entries {
		for _, ip := range remoteIPs([]entry{e}) {
			calls.Go(func() {
				if l.network().Reachable(ctx, net.JoinHostPort(ip.String(), e.Port())) {
					answered.Store(true)
					cancel()
				}
			})
		}
	}
	calls.Wait()
	return answered.Load()
}

// Stale returns why own is no longer what Find would return, or "". A name that does not resolve changes nothing, and neither
// does another route.
func (l List) Stale(ctx context.Context, local Local) string {
	if !l.network().Has(local.IPs[0]) {
		return fmt.Sprintf("%s is gone", local.IPs[0])
	}
	entries := l.lookUp(ctx)
	named := slices.IndexFunc(entries, func(e entry) bool { return e.isName && e.Hostname() == local.Host })
	if named >= 0 && entries[named].err != nil {
		return ""
	}
	switch now, isListed := l.listed(entries, local.Host); {
	case isListed && (now.Host != local.Host || !slices.Contains(local.IPs, now.IPs[0])):
		return fmt.Sprintf("--join lists this machine at %s now", now.IPs[0])
	case !isListed && named >= 0 && !entries[named].isLoopback():
		return local.Host + " stands for another machine now"
	}
	return ""
}

func remoteIPs(entries []entry) (ips []netip.Addr) {
	for _, e := range entries {
		if !e.isLoopback() {
			ips = append(ips, e.ips...)
		}
	}
	return ips
}

// source returns the address from which this machine reaches a target. It prefers a target on one of its links.
func (l List) source(targets []netip.Addr) (source netip.Addr, err error) {
	onLink := slices.DeleteFunc(slices.Clone(targets), func(ip netip.Addr) bool { return !l.network().OnLink(ip) })
	for _, target := range slices.Concat(onLink, targets) {
		source, err = l.network().Source(target)
		if err == nil && target.IsGlobalUnicast() && !source.IsGlobalUnicast() { // as during duplicate address detection
			err = fmt.Errorf("only %s leads to %s", source, target)
		}
		if err == nil {
			return source, nil
		}
	}
	return netip.Addr{}, err
}
