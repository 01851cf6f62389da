package quorum

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestHere(t *testing.T) {
	self := machine{
		hostname:  "Node1.example.com",
		addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("::1"), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fe80::1")},
		resolve: func(_ context.Context, _, host string) ([]netip.Addr, error) {
			switch host {
			case "alias":
				return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("::ffff:10.0.0.1")}, nil
			case "other":
				return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
			case "localhost":
				return []netip.Addr{netip.MustParseAddr("::1")}, nil
			}
			return nil, errors.New("no answer")
		},
	}
	urls := func(peer string, client ...string) *pb.Member {
		return &pb.Member{PeerURLs: []string{peer}, ClientURLs: client}
	}
	other := urls("http://10.0.0.2:2380", "http://10.0.0.2:2379")
	for name, c := range map[string]struct {
		members []*pb.Member // with the ids 1, 2, …
		want    []uint64
		fails   string
	}{
		"by the peer's address":         {members: []*pb.Member{other, urls("http://10.0.0.1:2380")}, want: []uint64{2}},
		"by the client's address":       {members: []*pb.Member{urls("http://10.0.0.9:2380", "http://10.0.0.1:2379"), other}, want: []uint64{1}},
		"by a link-local address":       {members: []*pb.Member{urls("http://[fe80::1%25eth0]:2380")}, want: []uint64{1}},
		"by name":                       {members: []*pb.Member{urls("https://node1.example.com.:2380")}, want: []uint64{1}},
		"by a short name":               {members: []*pb.Member{urls("https://node1:2380"), urls("https://10.0.0.7:2380")}, want: []uint64{1}},
		"not by a part of a name":       {members: []*pb.Member{urls("https://10.0.0.3:2380"), urls("http://10.0.0.11:2380")}},
		"by a name that resolves to it": {members: []*pb.Member{urls("http://other:2380"), urls("http://alias:2380")}, want: []uint64{2}},
		"no member":                     {members: []*pb.Member{other, urls("http://other:2380")}},
		"localhost beside others":       {members: []*pb.Member{urls("http://10.0.0.2:2380", "http://localhost:2379", "http://127.0.0.1:2379")}},
		"localhost alone":               {members: []*pb.Member{urls("http://localhost:2380", "http://127.0.0.1:2379")}, want: []uint64{1}},
		"several members":               {members: []*pb.Member{urls("http://10.0.0.1:2380"), urls("http://10.0.0.1:2480"), other}, want: []uint64{1, 2}},
		"unknown":                       {members: []*pb.Member{other, urls("http://unknown:2380")}, fails: "resolve unknown: no answer"},
		"unknown, but another is known": {members: []*pb.Member{urls("http://unknown:2380"), urls("http://10.0.0.1:2380")}, want: []uint64{2}},
		"an unspecified address":        {members: []*pb.Member{urls("http://0.0.0.0:2380"), other}, want: []uint64{1}},
		"invalid URLs":                  {members: []*pb.Member{other, urls("::"), urls("http://")}, fails: "member 2 has no URL with a host"},
		"no URLs":                       {members: []*pb.Member{other, {}}, fails: "member 2 has no URL with a host"},
	} {
		t.Run(name, func(t *testing.T) {
			want := map[uint64]bool{}
			for i, m := range c.members {
				m.ID = uint64(i) + 1
			}
			for _, id := range c.want {
				want[id] = true
			}
			got, err := self.members(t.Context(), c.members)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) || !strings.Contains(err.Error(), "store_member") {
					t.Errorf("members returned %v, %v, want an error with %q", got, err, c.fails)
				}
			} else if err != nil || !maps.Equal(got, want) {
				t.Errorf("members returned %v, %v, want %v", got, err, want)
			}
		})
	}
}

// TestNamedMemberMustNotBeElsewhere: with a copied name, the quorum blocker would protect the wrong member.
func TestNamedMemberMustNotBeElsewhere(t *testing.T) {
	self := machine{
		hostname:  "node2",
		addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("10.0.0.2")},
		resolve: func(_ context.Context, _, host string) ([]netip.Addr, error) {
			switch host {
			case "node1":
				return []netip.Addr{netip.MustParseAddr("10.0.0.1")}, nil
			case "alias":
				return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
			case "one.invalid", "two.invalid":
				t.Errorf("%s is resolved without need", host)
			}
			return nil, errors.New("no answer")
		},
	}
	for name, c := range map[string]struct {
		named, other string // peer URLs
		isWrong      bool
	}{
		"the other has this address":     {named: "http://10.0.0.1:2380", other: "http://10.0.0.2:2380", isWrong: true},
		"the other has this name":        {named: "http://node1:2380", other: "http://node2.example.com:2380", isWrong: true},
		"the named one is here":          {named: "http://10.0.0.2:2380", other: "http://10.0.0.1:2380"},
		"both are here":                  {named: "http://10.0.0.2:2380", other: "http://10.0.0.2:2480"},
		"both are here, one by an alias": {named: "http://alias:2380", other: "http://10.0.0.2:2480"},
		"the named one may be here":      {named: "http://unknown:2380", other: "http://10.0.0.2:2480"},
		"the other is not configured":    {named: "http://192.0.2.1:2380", other: "http://127.0.0.1:2380"},
		"behind NAT":                     {named: "http://192.0.2.1:2380", other: "http://192.0.2.2:2380"},
		"names that do not resolve":      {named: "http://one.invalid:2380", other: "http://two.invalid:2380"},
		"the other has no host":          {named: "http://192.0.2.1:2380", other: "http://"},
	} {
		all := []*pb.Member{{ID: 1, Name: "m1", PeerURLs: []string{c.named}}, {ID: 2, Name: "m2", PeerURLs: []string{c.other}}}
		err := self.checkNamed(t.Context(), all[0], all)
		if (err != nil) != c.isWrong || err != nil && !strings.Contains(err.Error(), "m1 is named, but the URLs of m2") {
			t.Errorf("%s: the error is %v", name, err)
		}
	}
}

// fixedMembers is a store that only lists its members.
type fixedMembers struct {
	clientv3.Cluster
	all []*pb.Member
}

func (f fixedMembers) MemberList(context.Context, ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	return &clientv3.MemberListResponse{Members: f.all}, nil
}

// TestOnlyAnIDOverridesTheURLs: the name of another machine's member is refused, but its id is not.
func TestOnlyAnIDOverridesTheURLs(t *testing.T) {
	hostname, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	store := &clientv3.Client{Cluster: fixedMembers{all: []*pb.Member{
		{ID: 0xa1, Name: "m1", PeerURLs: []string{"http://203.0.113.1:2380"}},
		{ID: 0xb2, Name: "m2", PeerURLs: []string{"http://" + hostname + ".example.com:2380"}},
	}}}
	if name, err := (&Guard{Store: store, Setting: "m1"}).Member(t.Context()); err == nil || !strings.Contains(err.Error(), "give the id a1") {
		t.Errorf("with a copied name, the member is %q, %v", name, err)
	}
	if name, err := (&Guard{Store: store, Setting: "a1"}).Member(t.Context()); name != "m1" || err != nil {
		t.Errorf("with its id, the member is %q, %v; want m1", name, err)
	}
}

func TestSameName(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"a", "A.", true}, {"a", "a.example.com", true}, {"a.example.com", "a", true},
		{"a.example.com", "a.example.org", false}, {"a", "ab", false}, {"a", "b.a", false},
	} {
		self := machine{hostname: c.b, resolve: func(context.Context, string, string) ([]netip.Addr, error) { return nil, nil }}
		if got, _ := self.is(t.Context(), c.a); got != c.same {
			t.Errorf("%s is the machine %s: %t", c.a, c.b, got)
		}
	}
}
