package quorum

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
)

type machine struct {
	hostname  string
	addresses []netip.Addr
	resolve   func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

func thisMachine() (*machine, error) {
	hostname, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("find this machine's name: %w", err)
	}
	interfaces, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("find this machine's addresses: %w", err)
	}
	self := &machine{hostname: hostname, resolve: net.DefaultResolver.LookupNetIP}
	for _, a := range interfaces {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			self.addresses = append(self.addresses, prefix.Addr().Unmap())
		}
	}
	return self, nil
}

// checkNamed returns an error if the URLs of another member lead to this machine, and those of the named one lead elsewhere.
// That happens when settings are copied. People name the member where names do not resolve, so it avoids lookups.
func (m *machine) checkNamed(ctx context.Context, named *pb.Member, all []*pb.Member) error {
	offline := *m
	offline.resolve = func(context.Context, string, string) ([]netip.Addr, error) { return nil, nil }
	local, _ := offline.members(ctx, all) // after an error, nothing contradicts the name
	i := slices.IndexFunc(all, func(other *pb.Member) bool {
		return other != named && local[other.ID] && !slices.ContainsFunc(hosts(other), isLoopback)
	})
	if i < 0 {
		return nil
	}
	if local, err := m.members(ctx, []*pb.Member{named}); err == nil && !local[named.ID] {
		return fmt.Errorf("member %s is named, but the URLs of %s lead to this machine: correct the name, or give %s; to insist, give the id %x",
			named.Name, nameOf(all[i], all), config.MemberAuto, named.ID)
	}
	return nil
}

// members returns the ids of the members whose URLs lead to this machine: to its address,
// its name, or a name that resolves to one of its addresses.
//
// It returns an error if no member is known to be this machine, but one may be: a
// name that does not resolve here may be this machine's name elsewhere.
func (m *machine) members(ctx context.Context, members []*pb.Member) (map[uint64]bool, error) {
	local := map[uint64]bool{}
	var unknown error
	for _, other := range members {
		known := hosts(other)
		if len(known) == 0 {
			unknown = errors.Join(unknown, fmt.Errorf("member %x has no URL with a host", other.ID))
		}
		for _, host := range known {
			is, err := m.is(ctx, host)
			unknown = errors.Join(unknown, err)
			if is {
				local[other.ID] = true
				break
			}
		}
	}
	if len(local) == 0 && unknown != nil {
		return nil, fmt.Errorf("find the member of the store on this machine (or set machine.store_member): %w", unknown)
	}
	return local, nil
}

// hosts returns the different hosts in a member's URLs. Loopback addresses count only if
// there are no others, because every unconfigured member advertises localhost.
func hosts(m *pb.Member) []string {
	var external, loopback []string
	for _, s := range slices.Concat(m.PeerURLs, m.ClientURLs) {
		u, err := url.Parse(s)
		if err != nil || u.Hostname() == "" {
			continue
		}
		host := u.Hostname()
		if isLoopback(host) {
			loopback = append(loopback, host)
		} else {
			external = append(external, host)
		}
	}
	if len(external) == 0 {
		external = loopback
	}
	slices.Sort(external)
	return slices.Compact(external)
}

// isLoopback reports whether a host leads to each machine that calls it.
func isLoopback(host string) bool {
	address, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && (address.IsLoopback() || address.IsUnspecified())
}

func (m *machine) is(ctx context.Context, host string) (bool, error) {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.IsUnspecified() || slices.Contains(m.addresses, address.Unmap().WithZone("")), nil
	}
	// A false match delays a reboot, but a missed one could cost the quorum.
	if slots.SameHost(strings.TrimSuffix(host, "."), strings.TrimSuffix(m.hostname, ".")) {
		return true, nil
	}
	addresses, err := m.resolve(ctx, "ip", host)
	if err != nil {
		return false, fmt.Errorf("resolve %s: %w", host, err)
	}
	return slices.ContainsFunc(addresses, func(a netip.Addr) bool { return slices.Contains(m.addresses, a.Unmap().WithZone("")) }), nil
}
