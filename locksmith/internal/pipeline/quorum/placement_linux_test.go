package quorum

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// behindNAT returns a real store of one member, whose URLs do not lead to this machine.
func behindNAT(t *testing.T) (*clientv3.Client, *pb.Member) {
	store, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	testenv.Must(t, err)
	t.Cleanup(func() { store.Close() })
	list, err := store.MemberList(t.Context())
	testenv.Must(t, err)
	m := &pb.Member{ID: list.Members[0].ID, Name: "one", PeerURLs: []string{"http://203.0.113.1:2380"}}
	store.Cluster = fixedMembers{all: []*pb.Member{m}}
	return store, m
}

func roster(t *testing.T, store *clientv3.Client) *Roster {
	t.Helper()
	r, err := ReadRoster(t.Context(), store, slots.NewFleet(store, slots.DefaultPrefix))
	testenv.Must(t, err)
	return r
}

func TestClaimsFollowTheMember(t *testing.T) {
	store, member := behindNAT(t)
	renew := func(machine, setting, program string, want ...string) {
		t.Helper()
		g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Record{ID: machine}, Setting: setting, fake: running(program, "0::/")}
		p, err := g.Locate(t.Context())
		testenv.Must(t, err)
		testenv.Must(t, g.Renew(t.Context(), p))
		var got []string
		for _, c := range roster(t, store).claims() {
			got = append(got, c.Machine+" "+string(c.Source))
		}
		expect(t, got, want...)
	}
	renew("a", "auto", "nginx")
	renew("copy", "one", "nginx", "copy setting")
	renew("a", "auto", "coordd", "a detected", "copy setting") // a false claim does not hide the true host
	renew("a", "auto", "nginx", "a detected", "copy setting")  // the member has died
	renew("copy", "none", "nginx", "a detected")
	renew("b", "auto", "coordd", "a detected", "b detected") // it has moved
	renew("a", "auto", "nginx", "b detected")
	_, err := roster(t, store).Claim(t.Context(), "one", "hypervisor")
	testenv.Must(t, err)
	renew("hypervisor", "auto", "nginx", "hypervisor confirmed", "b detected", "hypervisor operator")
	renew("hypervisor", "none", "nginx", "b detected", "hypervisor operator") // this agent does not obey the claim
	renew("hypervisor", "auto", "nginx", "hypervisor confirmed", "b detected", "hypervisor operator")
	member.ID++ // it is replaced by one of the same name
	renew("a", "auto", "nginx", "hypervisor operator")
	expect(t, roster(t, store).Unclaimed(), "one")
	if found := membersOnHost(t.Context(), store, "another"); len(found) > 0 {
		t.Errorf("another host runs the members %v", found)
	}
}

func TestRequiredClaims(t *testing.T) {
	store, _ := behindNAT(t)
	g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Record{ID: "a"}, Strict: true, fake: running("nginx", "0::/")}
	expect(t, g.Check(t.Context()).Sentences())
	testenv.Must(t, slots.NewFleet(store, g.Prefix).RequireMemberClaims(t.Context(), true))
	expect(t, g.Check(t.Context()).Sentences(),
		"quorum: this machine may run a member of the store that no machine claims (one): set machine.store_member, or see 'locksmithctl members'")
	_, err := roster(t, store).DeclareExternal(t.Context(), []string{"one"})
	testenv.Must(t, err)
	expect(t, g.Check(t.Context()).Sentences())
	_, err = roster(t, store).Claim(t.Context(), "one", "a")
	testenv.Must(t, err)
	expect(t, g.Check(t.Context()).Sentences(), "quorum: without this machine only 0 of 1 members of the store would remain: no quorum")
}
