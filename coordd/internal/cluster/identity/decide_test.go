package identity_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/proto/coordpb"
)

const cluster = 7

func at(host uint64) string { return fmt.Sprintf("http://10.0.0.%d:2380", host) }

// voters returns the records of members 1 to n, each at the host and with the log of its number.
func voters(n uint64) (members []*coordpb.Member) {
	for id := uint64(1); id <= n; id++ {
		members = append(members, &coordpb.Member{Id: id, Name: fmt.Sprint("m", id), LogId: id, PeerUrls: []string{at(id)}})
	}
	return members
}

// network has the answers by URL.
type network map[string]*coordpb.MembersResponse

func (n network) Members(_ context.Context, urls []string, _ *coordpb.MembersRequest) (responses []*coordpb.MembersResponse, _ map[string]string) {
	for _, url := range urls {
		responses = append(responses, n[url])
	}
	return responses, nil
}

func (network) Replace(context.Context, []string, *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	panic("a survey changes nothing")
}

// scene is member 1 at host 9, and the machines that it can reach.
type scene struct {
	identity.Member
	network
}

func newScene(size uint64) *scene {
	s := &scene{network: network{}}
	s.Member = identity.Member{Members: voters(size), LastIndex: 100, Unopposed: 100}
	s.Self = s.waits(1, 9).Machine
	return s
}

func (s *scene) runs(id, host uint64) *coordpb.MembersResponse {
	s.network[at(host)] = &coordpb.MembersResponse{
		ClusterId: cluster, Members: voters(uint64(len(s.Member.Members))),
		Machine: &coordpb.Machine{Process: host, ClusterId: cluster, Id: id, LogId: id, PeerUrls: []string{at(host)}, Applied: 100},
	}
	return s.network[at(host)]
}

func (s *scene) waits(id, host uint64) *coordpb.MembersResponse {
	r := s.runs(id, host)
	r.Machine.Waits = true
	return r
}

func (s *scene) observes(host uint64) *coordpb.MembersResponse {
	r := s.runs(100+host, host)
	r.Machine.LogId = 0
	return r
}

func (s *scene) stranger(host uint64) *coordpb.MembersResponse {
	r := s.runs(50, host)
	r.ClusterId, r.Machine.ClusterId, r.Machine.HasLeader = 8, 8, true
	return r
}

func (s *scene) probed(t *testing.T) identity.ProbeResults {
	return identity.Search(t.Context(), s.network, s.Self, s.Member.Members, []string{at(1), at(2), at(3), at(9)}, nil)
}

func TestDecide(t *testing.T) {
	for name, tc := range map[string]struct {
		voters uint64
		set    func(*scene)
		want   identity.Action
		says   string
	}{
		"nobody answers":                     {3, func(*scene) {}, identity.Wait, "--moved-to " + at(9)},
		"observers have the voters' places":  {3, func(s *scene) { s.observes(2); s.observes(3) }, identity.Wait, "m2 (last at"},
		"another cluster has their places":   {3, func(s *scene) { s.stranger(2).Removed = true; s.stranger(3) }, identity.Wait, "m3 (last at"},
		"one other voter runs":               {3, func(s *scene) { s.runs(2, 2) }, identity.Wait, "m3 (last at"},
		"a majority runs":                    {3, func(s *scene) { s.runs(2, 2); s.runs(3, 3) }, identity.Replace, ""},
		"half of four run":                   {4, func(s *scene) { s.runs(2, 2); s.runs(3, 3) }, identity.Wait, "m4 (last at"},
		"a majority of an earlier release":   {3, func(s *scene) { s.runs(2, 2).Machine = nil; s.runs(3, 3).Machine = nil }, identity.Replace, ""},
		"all are found":                      {3, func(s *scene) { s.waits(2, 1); s.runs(3, 3) }, identity.Vote, ""},
		"all are found through an observer":  {3, func(s *scene) { s.observes(2).Callers = []string{at(7), at(8)}; s.waits(2, 7); s.waits(3, 8) }, identity.Vote, ""},
		"a hint is no proof":                 {3, func(s *scene) { s.waits(2, 2).Callers = []string{at(8)} }, identity.Wait, "m3 (last at"},
		"one is found twice":                 {3, func(s *scene) { s.waits(2, 1); s.waits(2, 2); s.waits(3, 3) }, identity.Wait, "m2 (both at"},
		"one has another log":                {3, func(s *scene) { s.waits(2, 2).Machine.LogId = 77; s.waits(3, 3) }, identity.Wait, "another log"},
		"all are found, but it is displaced": {3, func(s *scene) { s.waits(2, 2); s.waits(3, 3); s.Displaced = true }, identity.Wait, "old copy"},
		"all are found, and a copy has moved": {3, func(s *scene) {
			newer := s.waits(2, 2)
			newer.Machine.Applied, newer.Members[0].PeerUrls = 101, []string{at(8)}
			s.waits(3, 3)
		}, identity.Wait, "old copy"},
		"a newer store has more voters": {3, func(s *scene) {
			newer := s.waits(2, 2)
			newer.Machine.Applied, newer.Members = 101, voters(4)
			s.waits(3, 3)
		}, identity.Wait, "m4 (last at"},
		"an operator confirms":             {3, func(s *scene) { s.Confirmed = true }, identity.Vote, ""},
		"an operator confirms a copy":      {3, func(s *scene) { s.Confirmed = true; s.runs(1, 1) }, identity.Wait, "is a copy"},
		"the original votes":               {3, func(s *scene) { s.runs(1, 1).Machine.HasLeader = true; s.runs(2, 2); s.runs(3, 3) }, identity.Split, ""},
		"it was removed":                   {3, func(s *scene) { s.runs(2, 2).Removed = true }, identity.Leave, ""},
		"it has lost the answer":           {3, func(s *scene) { s.runs(2, 2).Removed = true; s.Replacing = true }, identity.Replace, ""},
		"the only voter has moved":         {1, func(*scene) {}, identity.Vote, ""},
		"it has asked only once":           {1, func(s *scene) { s.Unopposed = 0 }, identity.AskAgain, ""},
		"another one was restored too":     {1, func(s *scene) { s.SoleVoterCause = identity.Restored; s.runs(1, 2).Machine.Applied = 101 }, identity.Wait, "same backup"},
		"the only voter is a copy":         {1, func(s *scene) { s.runs(1, 1).Machine.HasLeader = true }, identity.Wait, "is a copy"},
		"the only voter is behind":         {1, func(s *scene) { s.observes(2).Machine.Applied = 101 }, identity.Wait, "old copy"},
		"it ran alone, and one is silent":  {1, func(s *scene) { s.SoleVoterCause = identity.RanAlone; s.observes(2) }, identity.Wait, at(3) + " of --join"},
		"it ran alone, as another one did": {1, func(s *scene) { s.SoleVoterCause = identity.RanAlone; s.observes(2); s.stranger(3) }, identity.Wait, "another cluster"},
		"it ran alone, and the others are empty": {1, func(s *scene) {
			s.SoleVoterCause, s.network[at(2)], s.network[at(3)] = identity.RanAlone, &coordpb.MembersResponse{}, &coordpb.MembersResponse{}
		}, identity.Vote, ""},
		"it is restored beside the rest":    {1, func(s *scene) { s.SoleVoterCause = identity.Restored; s.observes(2).Machine.Applied = 101 }, identity.Vote, ""},
		"it is restored beside the old one": {1, func(s *scene) { s.SoleVoterCause = identity.Restored; s.stranger(2) }, identity.Wait, "still serves"},
	} {
		s := newScene(tc.voters)
		tc.set(s)
		if got := identity.Decide(s.Member, s.probed(t)); got.Do != tc.want || !strings.Contains(got.Why, tc.says) {
			t.Errorf("%s: action %d, because %s; want %d and «%s»", name, got.Do, got.Why, tc.want, tc.says)
		}
	}
}

// TestRefusedCertificateIsNamed has a moved machine whose certificate is for the old address. Confirming the move would not help.
func TestRefusedCertificateIsNamed(t *testing.T) {
	s := newScene(3)
	probed := s.probed(t)
	probed.TLSFailures = identity.Sightings{{Kind: identity.TLSFailure, Where: at(2), Detail: "tls: bad certificate"}}
	got := identity.Decide(s.Member, probed)
	if got.Do != identity.Wait || !strings.Contains(got.Why, "tls: bad certificate") || strings.Contains(got.Why, identity.ConfirmFlag) {
		t.Errorf("action %d, because %s", got.Do, got.Why)
	}
}

func TestAddressOfALostVoterIsNotRecordedTwice(t *testing.T) {
	s := newScene(5)
	s.Member.Members[4].PeerUrls = []string{at(9)}
	for id := uint64(2); id <= 4; id++ {
		s.runs(id, id)
	}
	if got := identity.Decide(s.Member, s.probed(t)); got.Do != identity.Replace || !slices.Equal(got.PeerURLs, identity.Parked(1)) {
		t.Errorf("action %d at %v, want a replacement at %v", got.Do, got.PeerURLs, identity.Parked(1))
	}
}

func TestOtherClustersAndSuccessor(t *testing.T) {
	for name, tc := range map[string]struct {
		set       func(*scene)
		reports   int
		successor uint64
	}{
		"its own machines":             {func(s *scene) { s.runs(2, 2).Machine.HasLeader = true; s.observes(3) }, 0, 0},
		"a stranger":                   {func(s *scene) { s.stranger(2) }, 1, 0},
		"a rest without leader":        {func(s *scene) { s.stranger(2).Machine.HasLeader = false }, 0, 0},
		"a restored cluster":           {func(s *scene) { s.stranger(2).Machine.Epoch = 1 }, 1, 8},
		"the same, beside its own":     {func(s *scene) { s.stranger(2).Machine.Epoch = 1; s.runs(3, 3).Machine.HasLeader = true }, 1, 0},
		"the same, during an election": {func(s *scene) { s.stranger(2).Machine.Epoch = 1; s.runs(2, 1); s.runs(3, 3) }, 1, 0},
		"a restore with the same ID": {func(s *scene) {
			restored := s.runs(50, 2)
			restored.Members, restored.Machine.HasLeader, s.Self.HasLeader = []*coordpb.Member{{Id: 50, LogId: 50}}, true, true
		}, 1, 0},
		"the same, beside a forgotten voter": {func(s *scene) {
			restored := s.runs(50, 2)
			restored.Members, restored.Machine.HasLeader = []*coordpb.Member{{Id: 50, LogId: 50}}, true
		}, 1, 0},
		"a forced cluster": {func(s *scene) {
			forced := s.runs(2, 2)
			forced.Removed, forced.Machine.HasLeader, s.Self.HasLeader = true, true, true
		}, 1, 0},
	} {
		s := newScene(3)
		tc.set(s)
		probed := s.probed(t)
		if reports, next := probed.OtherClusters(s.Self), probed.Successor(s.Self, time.Time{}); len(reports) != tc.reports || next != tc.successor {
			t.Errorf("%s: reports %q and follows %d; want %d reports and %d", name, reports, next, tc.reports, tc.successor)
		}
	}
}

func TestCallersAreBoundedAndForgotten(t *testing.T) {
	var callers identity.Callers
	var now time.Time
	var urls []string
	for host := range uint64(200) {
		urls = callers.Exchange(now, &coordpb.Machine{LogId: 1, PeerUrls: []string{at(host)}})
	}
	if len(urls) > 100 || !slices.Contains(urls, at(199)) {
		t.Errorf("it remembers %v, want some of the newest", urls)
	}
	if urls = callers.Exchange(now.Add(time.Hour), nil); len(urls) > 0 {
		t.Errorf("an hour later, it remembers %v", urls)
	}
}
