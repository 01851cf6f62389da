package identity_test

import (
	"testing"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/proto/coordpb"
)

// old adds a voter of a cluster of three that has another ID and no leader.
func (s *scene) old(id, host uint64) *coordpb.MembersResponse {
	r := s.runs(id, host)
	r.ClusterId, r.Machine.ClusterId, r.Members = 8, 8, voters(3)
	return r
}

func (s *scene) erased(hosts ...uint64) {
	for _, host := range hosts {
		s.network[at(host)] = &coordpb.MembersResponse{}
	}
}

// look decides once, with only the machines that set adds, and keeps the sightings.
func (s *scene) look(t *testing.T, set func(*scene)) identity.Decision {
	s.network = network{at(9): s.network[at(9)]}
	set(s)
	d := identity.Decide(s.Member, s.probed(t))
	s.Seen = s.Seen.With(d.Saw...)
	return d
}

func TestSightingOfTheOnlyVoterHoldsUntilAllAreErased(t *testing.T) {
	for kind, tc := range map[identity.Kind]struct {
		cause identity.SoleVoterCause
		set   func(*scene)
	}{
		identity.Serving:      {identity.Restored, func(s *scene) { s.old(2, 2).Machine.HasLeader = true }},
		identity.OldVoter:     {identity.Restored, func(s *scene) { s.old(2, 2) }},
		identity.SoleVoter:    {identity.Restored, func(s *scene) { s.waits(1, 2) }},
		identity.Twin:         {identity.Joined, func(s *scene) { s.runs(1, 2) }},
		identity.LongerLog:    {identity.Joined, func(s *scene) { s.observes(2).Machine.Applied = 101 }},
		identity.OtherCluster: {identity.RanAlone, func(s *scene) { s.stranger(2) }},
	} {
		s := newScene(1)
		s.SoleVoterCause = tc.cause
		first := s.look(t, tc.set)
		if first.Obstacle == nil || first.Obstacle.Kind != kind {
			t.Fatalf("%s: the decision is %+v", kind, first)
		}
		for i, later := range []func(*scene){func(*scene) {}, func(s *scene) { s.erased(1, 3) }, func(s *scene) { s.erased(1, 3); s.observes(2) }, tc.set} {
			if d := s.look(t, later); d.Do != identity.Wait || d.Why != first.Why {
				t.Errorf("%s, look %d: the decision is %+v", kind, i, d)
			}
		}
		if d := s.look(t, func(s *scene) { s.erased(1, 2, 3) }); d.Do != identity.Vote {
			t.Errorf("%s, all are erased: the decision is %+v", kind, d)
		}
	}
}

func TestCopyThatTakesTheAddressOfItsOriginalStillWaits(t *testing.T) {
	s := newScene(1)
	first := s.look(t, func(s *scene) { s.runs(1, 2) })
	d := s.look(t, func(s *scene) {
		s.erased(1, 3)
		s.network[at(2)] = s.network[at(9)]
	})
	if d.Do != identity.Wait || d.Why != first.Why {
		t.Errorf("the decision is %+v, want %+v", d, first)
	}
}

func TestRestoredMachineAsksTheVotersOfAnObserver(t *testing.T) {
	s := newScene(1)
	s.SoleVoterCause = identity.Restored
	d := s.look(t, func(s *scene) {
		observer := s.old(102, 2)
		observer.Machine.LogId, observer.Members[2].PeerUrls = 0, []string{at(7)}
		s.old(3, 7)
	})
	if d.Obstacle == nil || d.Obstacle.Where != at(7) {
		t.Errorf("the decision is %+v", d)
	}
	if d := s.look(t, func(s *scene) { s.erased(1, 2, 3) }); d.Do != identity.Wait {
		t.Errorf("with only the listed machines erased, the decision is %+v", d)
	}
}

func TestWhatEndsTheWaitOfACopy(t *testing.T) {
	twin := func(s *scene) { s.runs(1, 1) }
	moved := func(s *scene) {
		newer := s.observes(1)
		newer.Machine.Applied, newer.Members[0].PeerUrls = 101, []string{at(8)}
	}
	allFound := func(s *scene) { s.waits(2, 2); s.waits(3, 3) }
	for name, tc := range map[string]struct {
		first, then func(*scene)
		want        identity.Action
	}{
		"the twin is silent":        {twin, allFound, identity.Wait},
		"the twin is erased":        {twin, func(s *scene) { allFound(s); s.erased(1) }, identity.Vote},
		"the twin has a leader":     {twin, func(s *scene) { s.runs(1, 1).Machine.HasLeader = true }, identity.Split},
		"a majority runs":           {twin, func(s *scene) { s.runs(2, 2); s.runs(3, 3) }, identity.Replace},
		"the member is removed":     {twin, func(s *scene) { s.runs(2, 2).Removed = true }, identity.Leave},
		"the newer store is silent": {moved, allFound, identity.Wait},
		"the newer store is erased": {moved, func(s *scene) { allFound(s); s.erased(1) }, identity.Wait},
		"an operator confirms":      {moved, func(s *scene) { moved(s); s.Confirmed = true }, identity.Vote},
		"news after a confirmation": {twin, func(s *scene) { moved(s); s.Confirmed = true }, identity.Wait},
		"voters were only missing":  {func(*scene) {}, allFound, identity.Vote},
	} {
		s := newScene(3)
		s.look(t, tc.first)
		if d := s.look(t, tc.then); d.Do != tc.want {
			t.Errorf("%s: the decision is %+v, want action %d", name, d, tc.want)
		}
	}
}

func TestSightingsAreBounded(t *testing.T) {
	var seen identity.Sightings
	for host := range uint64(200) {
		seen = seen.With(identity.Sighting{Holders: []string{at(host)}}, identity.Sighting{Where: at(host)})
	}
	if len(seen) > 100 || len(seen[0].Holders) > 100 {
		t.Errorf("there are %d sightings, and the first has %d holders", len(seen), len(seen[0].Holders))
	}
}
