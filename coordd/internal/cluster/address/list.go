// Package address finds out what the addresses of --join stand for right now, and which one is this machine. Neither is
// fixed: DNS changes, and networks come and go.
//
//	list.go     the listed peer URLs
//	local.go      the address of this machine
//	network.go  what both ask the operating system
package address

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
)

// ResolveTimeout is how long a round of calls waits for DNS.
const ResolveTimeout = 2 * time.Second

// List is the --join of one machine.
type List struct {
	URLs               []string // peer URLs with scheme and port
	Advertised, Listen []string // the peer URLs of this machine
	Network            Network  // nil: that of the operating system
}

// Resolved is what a List stands for at one time.
type Resolved struct {
	// Others has a URL for each listed machine except this one. The name of one machine stays a name, also if it does not
	// resolve. A name for several machines is replaced by their addresses.
	Others []string
	// Shared has the https URLs of the names that were replaced. Certificates may be valid only for these.
	Shared []string
	// Self reports whether this machine is listed, and InShared whether by a name for several machines.
	Self, InShared bool
	// Machines is how many machines are listed at least. A machine may have several addresses.
	Machines int
	// MayGrow reports that the list is one name, and not that of this host. Its DNS answer may still be incomplete.
	MayGrow bool
}

// entry is one URL of a List with its addresses.
type entry struct {
	*url.URL
	text   string
	isName bool
	ips    []netip.Addr // in the resolver's order; none for a socket
	err    error        // of the lookup
}

func (l List) network() Network {
	if l.Network == nil {
		return system{}
	}
	return l.Network
}

// Resolve asks DNS. A name that has no answer when ctx ends counts as one other machine.
func (l List) Resolve(ctx context.Context) Resolved {
	entries := l.lookUp(ctx)
	listed := Resolved{MayGrow: l.mayGrow(entries)}
	for _, e := range entries {
		ips := l.oneFamily(e.ips)
		others := slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return l.serves(ip, e.Port()) })
		hasSelf := len(others) < len(ips)
		switch {
		case len(ips) > 1 && len(others) > 0:
			for _, ip := range others {
				listed.Others = append(listed.Others, e.at(ip.String()))
			}
			if e.Scheme == "https" {
				listed.Shared = append(listed.Shared, e.text)
			}
			machines := len(others)
			if hasSelf {
				listed.Self, listed.InShared = true, true
				machines++
			}
			listed.Machines = max(listed.Machines, machines)
		case hasSelf || member.ShareAddress([]string{e.text}, l.Advertised):
			listed.Self = true
		default:
			listed.Others = append(listed.Others, e.text)
		}
	}
	listed.Others = slices.Compact(slices.Sorted(slices.Values(listed.Others)))
	found := len(listed.Others)
	if listed.Self {
		found++
	}
	listed.Machines = min(found, max(listed.Machines, len(entries)))
	return listed
}

// Addresses returns those of any name, or none if it cannot be resolved now.
func (l List) Addresses(name string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), ResolveTimeout)
	defer cancel()
	ips, _ := l.network().Lookup(ctx, name)
	return ips
}

// lookUp resolves all names at once.
func (l List) lookUp(ctx context.Context) []entry {
	entries := make([]entry, len(l.URLs))
	var lookups sync.WaitGroup
	for i, text := range l.URLs {
		e := &entries[i]
		e.text = text
		if e.URL, e.err = member.ParseURL(text); e.err != nil {
			e.URL = new(url.URL)
			continue
		}
		if ip, err := netip.ParseAddr(e.Hostname()); err == nil {
			e.ips = []netip.Addr{ip.Unmap()}
		} else if !strings.HasPrefix(e.Scheme, "unix") {
			e.isName = true
			lookups.Go(func() {
				e.ips, e.err = l.network().Lookup(ctx, e.Hostname())
				e.ips = usable(e.ips)
			})
		}
	}
	lookups.Wait()
	return entries
}

// usable returns each address of a name once. It drops those that other machines cannot use, unless no others remain.
func usable(ips []netip.Addr) (kept []netip.Addr) {
	hasGlobal := slices.ContainsFunc(ips, netip.Addr.IsGlobalUnicast)
	for _, ip := range ips {
		if ip = ip.Unmap(); !slices.Contains(kept, ip) && (ip.IsGlobalUnicast() || !hasGlobal) {
			kept = append(kept, ip)
		}
	}
	return kept
}

// oneFamily returns the sorted IPv4 or IPv6 addresses of a name, so that a machine with both counts once. It prefers a family
// that has a route, then the larger one, then IPv4 unless this machine listens only on IPv6.
func (l List) oneFamily(ips []netip.Addr) []netip.Addr {
	ips = slices.SortedFunc(slices.Values(ips), netip.Addr.Compare)
	first6 := slices.IndexFunc(ips, netip.Addr.Is6)
	if first6 <= 0 {
		return ips
	}
	v4, v6 := ips[:first6], ips[first6:]
	_, err4 := l.source(v4)
	_, err6 := l.source(v6)
	switch {
	case err6 != nil:
		return v4
	case err4 != nil, len(v6) > len(v4), len(v6) == len(v4) && l.listensOnlyOnIPv6():
		return v6
	}
	return v4
}

func (l List) listensOnlyOnIPv6() bool {
	return len(l.Listen) > 0 && !slices.ContainsFunc(l.Listen, func(listen string) bool {
		ip, _ := ipAndPort(listen)
		return !ip.Is6() || ip.IsUnspecified()
	})
}

// serves reports whether an address and a port are those of this machine.
func (l List) serves(ip netip.Addr, port string) bool {
	return slices.ContainsFunc(l.Listen, func(listen string) bool {
		local, localPort := ipAndPort(listen)
		return localPort == port && (local == ip || local.IsUnspecified() && l.network().Has(ip))
	})
}

// ipAndPort splits a listen URL. The address is invalid if the URL has none.
func ipAndPort(listen string) (netip.Addr, string) {
	u, err := url.Parse(listen)
	if err != nil {
		return netip.Addr{}, ""
	}
	if u.Hostname() == "" {
		return netip.IPv4Unspecified(), u.Port()
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip.Unmap(), u.Port()
}

func (l List) mayGrow(entries []entry) bool {
	if len(entries) != 1 || !entries[0].isName || entries[0].isLoopback() {
		return false
	}
	name, _, _ := strings.Cut(entries[0].Hostname(), ".")
	local, _, _ := strings.Cut(l.network().Hostname(), ".")
	return !strings.EqualFold(name, local)
}

// at returns the URL of the entry with another host.
func (e entry) at(host string) string {
	return (&url.URL{Scheme: e.Scheme, Host: net.JoinHostPort(host, e.Port())}).String()
}

func (e entry) isLoopback() bool { return len(e.ips) > 0 && e.ips[0].IsLoopback() }
