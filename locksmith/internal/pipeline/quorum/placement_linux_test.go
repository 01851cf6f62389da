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
		g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: machine}, Setting: setting, fake: running(program, "0::/")}
		p, err := g.Locate(t.Context())
		testenv.Must(t, err)
		testenv.Must(t, g.Renew(t.Context(), p))
		expect(t, claimants(t, store), want...)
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

// claimants returns the machine and the source of each claim.
func claimants(t *testing.T, store *clientv3.Client) (all []string) {
	t.Helper()
	for _, c := range roster(t, store).claims() {
		all = append(all, c.Machine+" "+string(c.Source))
	}
	return all
}

// A machine leaves a detected claim behind when it is reinstalled or renamed. That does not show that the member has moved away.
func TestFormerDetectionDoesNotFreeTheMachine(t *testing.T) {
	for name, c := range map[string]struct {
		former  slots.Request
		peerURL string
	}{
		"reinstalled, and the name does not resolve": {slots.Request{ID: "old", Hostname: "db-1"}, "http://no..name:2380"},
		"renamed, and the member is not found":       {slots.Request{ID: "new", Hostname: "before"}, "http://203.0.113.1:2380"},
	} {
		t.Run(name, func(t *testing.T) {
			store, member := behindNAT(t)
			renew := func(machine slots.Request, program string) *Placement {
				g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: machine, fake: running(program, "0::/")}
				p, err := g.Locate(t.Context())
				testenv.Must(t, err)
				testenv.Must(t, g.Renew(t.Context(), p))
				return p
			}
			present := slots.Request{ID: "new", Hostname: "db-1"}
			renew(c.former, "coordd")
			renew(present, "coordd")

			member.PeerURLs = []string{c.peerURL}
			if p := renew(present, "nginx"); p.Member != "one" {
				t.Errorf("the machine has given up its member; the claims are %q", claimants(t, store))
			}
		})
	}
}

func TestReplacedClaimLeavesTheOthers(t *testing.T) {
	store, member := behindNAT(t)
	claim := func(name, machine string, want ...string) {
		t.Helper()
		_, err := roster(t, store).Claim(t.Context(), name, machine)
		testenv.Must(t, err)
		expect(t, claimants(t, store), want...)
	}
	claim("one", "host", "host operator")
	claim("one", "old", "host operator", "old operator")
	claim("one/old", "vm", "host operator", "vm operator")
	claim("one/vm", "vm", "host operator", "vm operator")

	g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: "new"}, Setting: "one"}
	p, err := g.Locate(t.Context())
	testenv.Must(t, err)
	testenv.Must(t, g.Renew(t.Context(), p))
	claim("one/vm", "new", "host operator", "new setting") // the agent's claim is enough

	member.Name = "rack/one"
	claim("rack/one", "other", "host operator", "other operator", "new setting")
}

func TestStaleClaimIsForgottenAlone(t *testing.T) {
	store, member := behindNAT(t)
	claim := func(machine string) {
		_, err := roster(t, store).Claim(t.Context(), "one", machine)
		testenv.Must(t, err)
	}
	forget := func(name string) error {
		_, err := roster(t, store).Forget(t.Context(), name)
		return err
	}
	claim("host")
	claim("vm")
	former := hex(member.ID)
	if forget(former+"/vm") == nil {
		t.Error("the claim of a present member is forgotten")
	}

	member.ID++
	claim("vm")
	testenv.Must(t, forget(former+"/vm"))
	if r := roster(t, store); len(r.Stale) != 1 || r.Stale[0].Machine != "host" || len(r.Unclaimed()) > 0 {
		t.Errorf("the claims are %+v", r.claims())
	}

	member.ID = 0 // behind a proxy, the successor's claim looks stale too
	if forget("one/vm") == nil {
		t.Error("a claim is forgotten through a proxy")
	}
}

func TestProxyHidesTheMembers(t *testing.T) {
	store, member := behindNAT(t)
	agent := func(id, setting string) *Guard {
		g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: id}, Setting: setting, fake: running("nginx", "0::/")}
		p, err := g.Locate(t.Context())
		testenv.Must(t, err)
		testenv.Must(t, g.Renew(t.Context(), p))
		return g
	}
	agent("voter", "one")

	member.ID, member.Name = 0, "proxy"
	expect(t, agent("exempt", "none").Check(t.Context()).Sentences())
	expect(t, agent("worker", "auto").Check(t.Context()).Sentences())
	expect(t, agent("voter", "auto").Check(t.Context()).Sentences(), "quorum: "+ErrMembersHidden.Error())
	expect(t, claimants(t, store), "voter setting")
}

func TestRequiredClaims(t *testing.T) {
	store, _ := behindNAT(t)
	g := &Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: "a"}, Strict: true, fake: running("nginx", "0::/")}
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
