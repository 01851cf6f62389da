package bootstrap_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/bootstrap"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// machine is a machine of the test with its own port.
type machine struct {
	listener net.Listener
	url      string
	server   *grpc.Server
	search   *bootstrap.Search
}

func newMachines(t *testing.T, n int) (all []*machine, urls []string) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		m := &machine{listener: l, url: "http://" + l.Addr().String()}
		all, urls = append(all, m), append(urls, m.url)
	}
	return all, urls
}

// serve answers the others with the given server.
func (m *machine) serve(t *testing.T, server coordpb.PeerServer) {
	m.server = grpc.NewServer(bootstrap.ServerOptions()...)
	coordpb.RegisterPeerServer(m.server, server)
	go m.server.Serve(m.listener)
	t.Cleanup(m.server.Stop)
}

// begin lets a machine without data search with the addresses that it was given.
func (m *machine) begin(t *testing.T, urls ...string) {
	m.search = &bootstrap.Search{
		Process: member.RandomID(), URLs: urls, Logger: slog.New(slog.DiscardHandler), Interval: 20 * time.Millisecond, Quiet: 100 * time.Millisecond,
		Memory: &memory{},
	}
	m.serve(t, m.search)
}

// cluster is a running cluster.
type cluster struct {
	coordpb.UnimplementedPeerServer
	id      uint64
	machine *coordpb.Machine
}

func (c cluster) Members(context.Context, *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	return &coordpb.MembersResponse{ClusterId: c.id, Machine: c.machine, Members: []*coordpb.Member{{Id: 1}}}, nil
}

type result struct {
	by      *machine
	running *coordpb.MembersResponse
	err     error
}

// search lets the machines search until ctx ends, and sends their results.
func search(ctx context.Context, machines ...*machine) <-chan result {
	results := make(chan result, len(machines))
	for _, m := range machines {
		go func() {
			running, err := m.search.Run(ctx)
			results <- result{m, running, err}
		}()
	}
	return results
}

// TestOneFounds starts machines that spell and order their addresses differently. One of them bootstraps the cluster, and the
// others join it.
func TestOneFounds(t *testing.T) {
	machines, urls := newMachines(t, 4)
	machines[0].begin(t, urls[0], urls[1], urls[2])
	machines[1].begin(t, urls[2], urls[0], urls[1], urls[1])
	machines[2].begin(t, urls[1], strings.Replace(urls[0], "127.0.0.1", "localhost", 1), urls[2])
	machines[3].begin(t, urls[0], urls[1], urls[2]) // not listed
	results := search(t.Context(), machines...)
	founder := <-results
	if founder.running != nil || founder.err != nil || founder.by == machines[3] {
		t.Fatalf("the first result is of %s: %v, %v", founder.by.url, founder.running, founder.err)
	}
	founder.by.server.Stop()
	l, err := net.Listen("tcp", founder.by.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	founder.by.listener = l
	founder.by.serve(t, cluster{id: 7})
	for range 3 {
		if r := <-results; r.running.GetClusterId() != 7 {
			t.Errorf("%s found %v, %v instead of the new cluster", r.by.url, r.running, r.err)
		}
	}
}

// TestNobodyFoundsAlone checks that no cluster begins while a listed machine is away, or while the machines were given
// different addresses.
func TestNobodyFoundsAlone(t *testing.T) {
	for name, lists := range map[string][][]int{
		"one is away":      {{0, 1, 2}, {0, 1, 2}},
		"different lists":  {{0, 1}, {0, 1, 2}, {0, 1, 2}},
		"nobody is listed": {{2}, {2}},
	} {
		t.Run(name, func(t *testing.T) {
			machines, urls := newMachines(t, 3)
			machines[2].listener.Close()
			if len(lists) == 3 {
				machines, urls = newMachines(t, 3)
			}
			for i, list := range lists {
				var given []string
				for _, at := range list {
					given = append(given, urls[at])
				}
				machines[i].begin(t, given...)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			results := search(ctx, machines[:len(lists)]...)
			for range lists {
				if r := <-results; !errors.Is(r.err, context.DeadlineExceeded) {
					t.Errorf("%s ended its search with %v, %v", r.by.url, r.running, r.err)
				}
			}
		})
	}
}

// TestRunningClusterIsFound checks that a machine joins the cluster at one listed address, and also one that runs on other
// machines and calls.
func TestRunningClusterIsFound(t *testing.T) {
	machines, urls := newMachines(t, 3)
	machines[0].serve(t, cluster{id: 7})
	machines[1].begin(t, urls...)
	if r := <-search(t.Context(), machines[1]); r.running.GetClusterId() != 7 {
		t.Errorf("a machine found %v, %v instead of the running cluster", r.running, r.err)
	}
	machines[2].begin(t, urls[2]) // alone, it would bootstrap a cluster
	if _, err := machines[2].search.Members(t.Context(), &coordpb.MembersRequest{PeerUrls: urls[:1]}); err == nil {
		t.Error("a machine that waits answers a member as if it had a cluster")
	}
	if r := <-search(t.Context(), machines[2]); r.running.GetClusterId() != 7 {
		t.Errorf("a machine that was called found %v, %v instead of the running cluster", r.running, r.err)
	}
}

// TestNobodyFoundsWhileCalled checks that a cluster that calls prevents a new one, also if its members do not answer.
func TestNobodyFoundsWhileCalled(t *testing.T) {
	machines, urls := newMachines(t, 3)
	machines[2].listener.Close()
	for _, m := range machines[:2] {
		m.begin(t, urls[:2]...)
	}
	machines[0].search.Quiet = time.Hour
	if _, err := machines[0].search.Members(t.Context(), &coordpb.MembersRequest{PeerUrls: urls[2:]}); err == nil {
		t.Error("a machine that waits answers a member as if it had a cluster")
	}
	machines[1].search.Quiet = 0 // it bootstraps the cluster as soon as it may
	machines[1].search.Process = 1
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	results := search(ctx, machines[:2]...)
	for range 2 {
		if r := <-results; !errors.Is(r.err, context.DeadlineExceeded) {
			t.Errorf("%s ended its search with %v, %v", r.by.url, r.running, r.err)
		}
	}
}

// TestChoiceOfCluster lists machines with data, and one without.
func TestChoiceOfCluster(t *testing.T) {
	leads, runs, waits := &coordpb.Machine{HasLeader: true}, &coordpb.Machine{}, &coordpb.Machine{Waits: true}
	for name, c := range map[string]struct {
		listed []cluster
		joins  uint64
		reason string
	}{
		"two with a leader":         {listed: []cluster{{id: 7, machine: leads}, {id: 8, machine: leads}}, reason: "different clusters"},
		"two of an earlier release": {listed: []cluster{{id: 7}, {id: 8}}, reason: "different clusters"},
		"two without a leader":      {listed: []cluster{{id: 7, machine: runs}, {id: 8, machine: waits}}, reason: "different clusters"},
		"one of two has a leader":   {listed: []cluster{{id: 7, machine: runs}, {id: 8, machine: leads}, {id: 7, machine: runs}}, joins: 8},
		"the other one elects":      {listed: []cluster{{id: 7, machine: &coordpb.Machine{Id: 1, LogId: 1}}, {id: 8, machine: leads}}, reason: "different clusters"},
		"all its machines wait":     {listed: []cluster{{id: 7, machine: waits}, {id: 7, machine: waits}}, reason: "waits too"},
		"one of its machines runs":  {listed: []cluster{{id: 7, machine: waits}, {id: 7, machine: runs}}, joins: 7},
	} {
		t.Run(name, func(t *testing.T) {
			machines, urls := newMachines(t, len(c.listed)+1)
			for i, running := range c.listed {
				machines[i].serve(t, running)
			}
			empty := machines[len(c.listed)]
			empty.begin(t, urls...)
			empty.search.Interval, empty.search.Quiet = time.Minute, 0 // one round, with time for every answer
			results := search(t.Context(), empty)
			if c.joins == 0 {
				awaitReason(t, empty, results, c.reason)
			} else if r := <-results; r.running.GetClusterId() != c.joins {
				t.Errorf("the machine found %v, %v; want cluster %d", r.running, r.err, c.joins)
			}
		})
	}
}

// awaitReason fails if the search ends before it waits for something with this text.
func awaitReason(t *testing.T, m *machine, results <-chan result, want string) {
	t.Helper()
	for timeout := time.After(time.Minute); !strings.Contains(m.search.Reason(), want); {
		select {
		case r := <-results:
			t.Fatalf("the search ended with %v, %v", r.running, r.err)
		case <-timeout:
			t.Fatalf("the machine waits for %q, want %q", m.search.Reason(), want)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func TestCallersArePassedOn(t *testing.T) {
	var s bootstrap.Search
	caller := &coordpb.Machine{LogId: 1, PeerUrls: []string{"http://moved:2380"}}
	if _, err := s.Members(t.Context(), &coordpb.MembersRequest{Waits: true, Caller: caller}); err != nil {
		t.Fatal(err)
	}
	response, err := s.Members(t.Context(), &coordpb.MembersRequest{Waits: true})
	if !slices.Equal(response.GetCallers(), []string{"http://moved:2380"}) {
		t.Errorf("the answer is %v, %v", response, err)
	}
}

// dns answers with the addresses of a function.
type dns struct {
	address.Network
	answer func() []netip.Addr
}

func (dns) Hostname() string                                       { return "host" }
func (d dns) Lookup(context.Context, string) ([]netip.Addr, error) { return d.answer(), nil }

// TestIncompleteDNS has a name for two machines. Only its first answer has the one that is away.
func TestIncompleteDNS(t *testing.T) {
	machines, urls := newMachines(t, 1)
	m := machines[0]
	m.begin(t, strings.Replace(urls[0], "127.0.0.1", "fleet.example", 1))
	lookups := make(chan struct{})
	ips := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2")}
	m.search.Listen, m.search.Quiet = urls, time.Hour
	m.search.Network = dns{answer: func() []netip.Addr {
		defer func() { ips = ips[:1] }()
		select {
		case lookups <- struct{}{}:
		case <-t.Context().Done():
		}
		return ips
	}}
	search(t.Context(), m)
	for range 4 {
		<-lookups
	}
	if reason := m.search.Reason(); !strings.Contains(reason, "no answer from http://127.0.0.2:") {
		t.Errorf("the machine waits for %q", reason)
	}
}
