package address

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// host is the network of the machine m1. Its lists are separated by spaces.
type host struct {
	links     string            // its addresses with their prefix lengths
	gateway   string            // its source address on the default route
	names     map[string]string // DNS
	answering bool              // whether other machines answer
}

func (host) Hostname() string                         { return "m1" }
func (h host) Reachable(context.Context, string) bool { return h.answering }

func (h host) Lookup(_ context.Context, name string) (ips []netip.Addr, err error) {
	for ip := range strings.FieldsSeq(h.names[name]) {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	if ips == nil {
		return nil, errors.New("no such host")
	}
	return ips, nil
}

func (h host) link(matches func(netip.Prefix) bool) netip.Addr {
	for link := range strings.FieldsSeq(h.links + " 127.0.0.1/8") {
		if prefix := netip.MustParsePrefix(link); matches(prefix) {
			return prefix.Addr()
		}
	}
	return netip.Addr{}
}

func (h host) Has(ip netip.Addr) bool {
	return ip.IsLoopback() || h.link(func(p netip.Prefix) bool { return p.Addr() == ip }).IsValid()
}

func (h host) OnLink(ip netip.Addr) bool {
	return h.link(func(p netip.Prefix) bool { return p.Contains(ip) }).IsValid()
}

func (h host) Source(target netip.Addr) (netip.Addr, error) {
	if source := h.link(func(p netip.Prefix) bool { return p.Contains(target) }); source.IsValid() {
		return source, nil
	}
	if source, err := netip.ParseAddr(h.gateway); err == nil && source.Is4() == target.Is4() {
		return source, nil
	}
	return netip.Addr{}, errors.New("network is unreachable")
}

func urls(hosts string) (all []string) {
	for one := range strings.FieldsSeq(hosts) {
		all = append(all, "http://"+one+":2380")
	}
	return all
}

const three = "10.0.0.1 10.0.0.2 10.0.0.3"

var (
	named  = map[string]string{"m1": "10.0.0.1", "m2": "10.0.0.2", "m3": "10.0.0.3", "fleet": "10.0.0.3 10.0.0.1 10.0.0.2"}
	debian = map[string]string{"m1": "127.0.1.1", "m2": "10.0.0.2", "m3": "10.0.0.3"}
	dual   = map[string]string{"m1": "fd00::1 10.0.0.1", "m2": "fd00::2 10.0.0.2", "fleet": "fd00::2 fd00::1 10.0.0.2 10.0.0.1"}
	office = host{links: "192.168.1.5/24", gateway: "192.168.1.5"}
)

func TestFind(t *testing.T) {
	for name, c := range map[string]struct {
		host
		join, last, listen string
		want               string // the host and the addresses; "" if the machine waits
	}{
		"listed":                  {host: host{links: "10.0.0.2/24"}, join: three, want: "10.0.0.2 [10.0.0.2]"},
		"second address listed":   {host: host{links: "10.0.0.9/24 10.0.0.2/24"}, join: three, last: "10.0.0.9", want: "10.0.0.2 [10.0.0.2]"},
		"two listed":              {host: host{links: "10.0.0.1/24 10.0.0.2/24"}, join: three, last: "10.0.0.2", want: "10.0.0.2 [10.0.0.2]"},
		"not listed":              {host: host{links: "10.0.0.9/24"}, join: three, want: "10.0.0.9 [10.0.0.9]"},
		"keeps its last address":  {host: host{links: "10.0.0.8/24 10.0.0.9/24"}, join: three, last: "10.0.0.9", want: "10.0.0.9 [10.0.0.9]"},
		"last address is gone":    {host: host{links: "10.0.0.8/24"}, join: three, last: "10.0.0.9", want: "10.0.0.8 [10.0.0.8]"},
		"list in another network": {host: host{links: "192.168.1.5/24 10.0.0.9/24"}, join: three, last: "192.168.1.5", want: "10.0.0.9 [10.0.0.9]"},
		"loopback":                {join: "localhost 127.0.0.2", host: host{names: map[string]string{"localhost": "127.0.0.1"}}, want: "127.0.0.1 [127.0.0.1]"},

		"own name":             {host: host{links: "10.0.0.1/24", names: named}, join: "m2 m1", want: "m1 [10.0.0.1]"},
		"own name, both IPs":   {host: host{links: "10.0.0.1/24 fd00::1/64", names: dual}, join: "m1 m2", want: "m1 [10.0.0.1 fd00::1]"},
		"own name, only IPv6":  {host: host{links: "fd00::1/64", names: dual}, join: "m1 m2", want: "m1 [fd00::1]"},
		"shared name":          {host: host{links: "10.0.0.1/24", names: named}, join: "fleet", want: "10.0.0.1 [10.0.0.1]"},
		"shared name, so far":  {host: host{links: "10.0.0.1/24", names: map[string]string{"fleet": "10.0.0.1"}}, join: "fleet", want: "10.0.0.1 [10.0.0.1]"},
		"Debian":               {host: host{links: "10.0.0.1/24", names: debian}, join: "m1 m2 m3", want: "m1 [10.0.0.1]"},
		"Debian alone":         {host: host{links: office.links, gateway: office.gateway, names: debian}, join: "m1", want: "m1 [192.168.1.5]"},
		"Debian without DNS":   {host: host{links: "10.0.0.1/24", names: debian}, join: "m1 m8 m9"},
		"no DNS":               {host: host{links: "10.0.0.1/24"}, join: "m1 m2 m3"},
		"no DNS, as before":    {host: host{links: "10.0.0.1/24"}, join: "fleet", last: "10.0.0.1", want: "10.0.0.1 [10.0.0.1]"},
		"its name is not back": {host: host{links: "10.0.0.4/24", names: named}, join: "m2 m4", last: "m4"},

		"no route":            {join: three},
		"VPN is down":         {host: office, join: three, last: "10.0.0.1"},
		"VPN down, wildcard":  {host: office, join: three, listen: "0.0.0.0"},
		"only link-local":     {host: host{gateway: "fe80::1", answering: true}, join: "[fd00::1]"},
		"routed, answered":    {host: host{links: office.links, gateway: office.gateway, answering: true}, join: three, want: "192.168.1.5 [192.168.1.5]"},
		"routed, as before":   {host: office, join: three, last: "192.168.1.5", want: "192.168.1.5 [192.168.1.5]"},
		"routed, as was told": {host: office, join: three, listen: "192.168.1.5", want: "192.168.1.5 [192.168.1.5]"},
	} {
		list := List{URLs: urls(c.join), Listen: urls(c.listen), Network: c.host}
		local, err := list.Find(t.Context(), c.last)
		if c.want == "" && !errors.Is(err, ErrNotYet) || c.want != "" && fmt.Sprint(local.Host, " ", local.IPs) != c.want {
			t.Errorf("%s: %v, %v; want %s", name, local, err, cmp.Or(c.want, "ErrNotYet"))
		} else if err == nil && list.Stale(t.Context(), local) != "" {
			t.Errorf("%s: %v is stale at once", name, local)
		}
	}
}

func TestStale(t *testing.T) {
	const both = "10.0.0.1/24 10.0.0.9/24"
	for name, c := range map[string]struct {
		before, after host
		join          string
		want          bool
	}{
		"address is gone":      {host{links: "10.0.0.9/24"}, host{links: "10.0.0.8/24"}, three, true},
		"listed address comes": {host{links: "10.0.0.9/24"}, host{links: both}, three, true},
		"other address comes":  {host{links: "10.0.0.9/24"}, host{links: "10.0.0.8/24 10.0.0.9/24"}, three, false},
		"DNS fails":            {host{links: both, names: named}, host{links: both}, "m1 10.0.0.9", false},
		"name comes":           {host{links: both, names: map[string]string{"m2": "10.0.0.2"}}, host{links: both, names: named}, "m1 m2", true},
		"name moves here":      {host{links: both, names: named}, host{links: both, names: map[string]string{"m1": "10.0.0.9"}}, "m1 m2", true},
		"name moves away":      {host{links: both, names: named}, host{links: both, names: map[string]string{"m1": "10.0.0.7"}}, "m1 m2", true},
		"name gets shared":     {host{links: both, names: named}, host{links: both, names: map[string]string{"m1": three}}, "m1 m2", true},
	} {
		local, err := List{URLs: urls(c.join), Network: c.before}.Find(t.Context(), "")
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if why := (List{URLs: urls(c.join), Network: c.after}).Stale(t.Context(), local); (why != "") != c.want {
			t.Errorf("%s: %v is stale because %q; want %t", name, local, why, c.want)
		}
	}
}

func TestResolve(t *testing.T) {
	twice := map[string]string{"m1": "10.0.0.1 10.1.0.1", "m2": "10.0.0.2 10.1.0.2"}
	for name, c := range map[string]struct {
		names                    map[string]string
		join, listen, advertised string
		others                   string
		machines                 int
	}{
		"addresses":            {nil, three, "10.0.0.1", "", "10.0.0.2 10.0.0.3", 3},
		"names stay":           {named, "m1 m2 m9", "0.0.0.0", "", "m2 m9", 3},
		"Debian":               {debian, "m1 m2", "10.0.0.1", "m1", "m2", 2},
		"one name for three":   {named, "fleet", "10.0.0.1", "", "10.0.0.2 10.0.0.3", 3},
		"listed twice":         {named, "m1 10.0.0.1 m2", "10.0.0.1", "", "m2", 2},
		"A and AAAA":           {dual, "m1 m2", "10.0.0.1", "", "m2", 2},
		"shared A and AAAA":    {dual, "fleet", "10.0.0.1", "", "10.0.0.2", 2},
		"the same on IPv6":     {dual, "fleet", "[fd00::1]", "", "[fd00::2]", 2},
		"two addresses a name": {twice, "m1 m2", "10.0.0.1 10.1.0.1", "", "10.0.0.2 10.1.0.2", 2},
	} {
		network := host{links: "10.0.0.1/24 fd00::1/64", names: c.names}
		got := List{URLs: urls(c.join), Listen: urls(c.listen), Advertised: urls(c.advertised), Network: network}.Resolve(t.Context())
		if !got.Self || !slices.Equal(got.Others, urls(c.others)) || got.Machines != c.machines {
			t.Errorf("%s: %+v; want this machine and %s, %d in all", name, got, c.others, c.machines)
		}
	}
}
