package fleetlock

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum/quorumtest"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// site is a handler on simulated voters. Each voter is claimed by the machine of the same name.
type site struct {
	t      *testing.T
	h      *Handler
	states map[string]quorumtest.State
	onLook func() // runs before the guard sees a voter
}

func runSite(t *testing.T, names string, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t).Client
		s := &site{t, newHandler(t, Config{Client: client}), map[string]quorumtest.State{}, func() {}}
		voters := &quorumtest.Voters{Names: strings.Fields(names), State: func(name string) quorumtest.State {
			s.onLook()
			return s.states[name]
		}}
		voters.Attach(client)
		for _, name := range voters.Names {
			testenv.Must(t, quorumtest.Claim(t.Context(), client, s.h.Prefix, name, name))
		}
		test(s)
	})
}

func (s *site) succeeds(route, id string) {
	s.t.Helper()
	check(s.t, s.h, request("POST", "/v1/"+route, body(id, "default")), 200, "")
}

func (s *site) isRefused(id, why string, wantHeld int) {
	s.t.Helper()
	got := check(s.t, s.h, request("POST", "/v1/pre-reboot", body(id, "default")), 409, "failed_lock_refused")
	if held := s.held(); !strings.Contains(got, why) || held != wantHeld {
		s.t.Errorf("%s is told %q, and %d slots are held; want %q and %d", id, got, held, why, wantHeld)
	}
}

func (s *site) held() int { return len(s.h.holders(s.t, "default")) }

func TestVoterWaitsForTheMemberOfASteadyMachine(t *testing.T) {
	runSite(t, "a b c", func(s *site) {
		s.succeeds("pre-reboot", "a")
		s.states["a"] = quorumtest.Dead
		s.succeeds("steady-state", "a")
		s.isRefused("b", "a: does not answer", 0)
		clear(s.states)
		s.succeeds("pre-reboot", "b")
	})
}

func TestVoterThatNeedNotWait(t *testing.T) {
	for name, c := range map[string]struct{ voters, dead string }{
		"its own member is dead": {"a b c", "a"},
		"one of five is dead":    {"a b c d e", "b"},
		"one voter":              {"a", ""},
		"two voters":             {"a b", ""},
	} {
		t.Run(name, func(t *testing.T) {
			runSite(t, c.voters, func(s *site) {
				s.states[c.dead] = quorumtest.Dead
				s.succeeds("pre-reboot", "a")
			})
		})
	}
}

func TestVoterRepeatsItsRequest(t *testing.T) {
	runSite(t, "a b c", func(s *site) {
		s.succeeds("pre-reboot", "a")
		s.succeeds("pre-reboot", "a")
		s.states["c"] = quorumtest.Dead
		s.isRefused("a", "c: does not answer", 1)
		clear(s.states)
		other, err := slots.NewGroup(s.h.Client, slots.DefaultPrefix, "default")
		testenv.Must(s.t, err)
		failed, err := other.FailWithoutSlot(s.t.Context(), slots.Record{Request: slots.Request{ID: "x"}}, "it has crashed meanwhile", time.Now())
		testenv.Must(s.t, err)
		check(s.t, s.h, request("POST", "/v1/pre-reboot", body("a", "default")), 409, "failed_lock_semaphore_full")
		testenv.Must(s.t, failed.Release(s.t.Context()))
		s.succeeds("pre-reboot", "a")
	})
}

func TestVoterFailsAfterTheFirstCheck(t *testing.T) {
	for _, state := range []quorumtest.State{quorumtest.Dead, quorumtest.Stalled} {
		runSite(t, "a b c", func(s *site) {
			s.onLook = func() {
				if s.held() > 0 {
					s.states["c"] = state
				}
			}
			s.isRefused("a", "keeps its slot", 1)
			s.isRefused("a", "only 1 of 3", 1)
		})
	}
}

func TestVoterLosesItsSlotDuringTheCheck(t *testing.T) {
	runSite(t, "a b c", func(s *site) {
		s.onLook = func() { s.succeeds("steady-state", "a") }
		s.isRefused("a", "verify a", 0)
	})
}

// proxy lists itself in place of the members.
type proxy struct{ clientv3.Cluster }

func (proxy) MemberList(context.Context, ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	return &clientv3.MemberListResponse{Members: []*pb.Member{{Name: "proxy"}}}, nil
}

func TestOnlyVotersNeedTheMembers(t *testing.T) {
	for _, cluster := range []clientv3.Cluster{nil, proxy{}} {
		runSite(t, "a b c", func(s *site) {
			s.h.Client.Cluster = cluster
			s.isRefused("a", "cannot be listed", 0)
			s.succeeds("pre-reboot", "worker")
		})
	}
}
