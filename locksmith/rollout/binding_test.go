package rollout

import (
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/admin"
)

var afterExpiry = noon.Add(MaxLifetime)

func (s *site) bound(t Target, at time.Time, want ...reason.Code) {
	s.Helper()
	got, err := s.Binding(s.Context(), slots.Request{ID: t.ID, Group: "web", Hostname: t.Hostname, BootID: t.BootID}, at)
	if err != nil || !slices.EqualFunc(got, want, func(r reason.Reason, c reason.Code) bool { return r.Code == c }) {
		s.Errorf("after %v, %s is bound by %q, %v; want %q", at.Sub(noon), t.Name(), got, err, want)
	}
}

func (s *site) pause(v *View) *View {
	s.Helper()
	_, err := s.Pause(s.Context(), v.ID, Decision{At: noon})
	testenv.Must(s.T, err)
	return s.view(v)
}

func TestWhoIsBound(t *testing.T) {
	s := inMemory(t, 5)
	s.pause(s.start(Request{Unit: "nginx"}))
	v := s.start(Request{Names: []string{"id0", "id1", "id2", "id3"}, Kernel: "6.12", NotBefore: noon.Add(time.Hour)})
	done, pending, skipped := v.Targets[0].Target, v.Targets[1].Target, v.Targets[2].Target
	s.bound(pending, noon, reason.RolloutScheduled)
	s.bound(pending, v.NotBefore)
	s.report(done, Done)
	testenv.Must(t, s.Skip(t.Context(), v, v.Targets[2:], Decision{At: noon}))
	s.pause(v)
	for _, m := range []Target{done, pending, {ID: "id1", Hostname: "WEB-1"}, {ID: "id0", Hostname: "renamed", BootID: "later"}} {
		s.bound(m, noon, reason.RolloutPaused)
	}
	for _, m := range []Target{skipped, v.LeftOut[0], {ID: "id4", Hostname: "web-4"}, {ID: "id1", Hostname: "clone"}, {ID: "id"}} {
		s.bound(m, noon)
	}
	s.start(Request{Names: []string{"id0"}, NotBefore: noon.Add(time.Hour)})
	s.bound(done, noon, reason.RolloutPaused, reason.RolloutScheduled)
	s.report(pending, Done)
	s.bound(pending, noon)
}

func TestPauseOutlastsTheExpiry(t *testing.T) {
	s := inMemory(t, 2)
	ctx, late := t.Context(), Decision{At: afterExpiry}
	v := s.pause(s.start(Request{}))
	for range keptInactive + 2 {
		other, err := s.Start(ctx, Request{Group: "web"}, s.fleet, afterExpiry)
		testenv.Must(t, err)
		_, err = s.Cancel(ctx, other.ID, late)
		testenv.Must(t, err)
	}
	_, err := s.Resume(ctx, v.ID, afterExpiry)
	s.fails(err, ErrConflict, "rollout cancel "+v.ID)
	testenv.Must(t, s.Skip(ctx, v, v.Targets[1:], late))
	s.bound(v.Targets[0].Target, afterExpiry, reason.RolloutExpired)
	s.bound(v.Targets[1].Target, afterExpiry)
	_, err = s.Cancel(ctx, v.ID, late)
	testenv.Must(t, err)
	s.bound(v.Targets[0].Target, afterExpiry)
}

func TestPauseOutlastsARestore(t *testing.T) {
	s := inMemory(t, 1)
	v := s.pause(s.start(Request{}))
	_, err := admin.BumpEpoch(t.Context(), s.client)
	testenv.Must(t, err)
	s.bound(v.Targets[0].Target, noon, reason.RolloutExpired)
	_, err = s.Cancel(t.Context(), v.ID, Decision{At: noon})
	testenv.Must(t, err)
	s.bound(v.Targets[0].Target, noon)
}

// TestEarlierPauseEndsWithTheExpiry: a rollout that was abandoned long ago must not stop reboots after an upgrade.
func TestEarlierPauseEndsWithTheExpiry(t *testing.T) {
	s := inMemory(t, 1)
	v := s.start(Request{})
	v.Paused = &Decision{At: noon}
	_, err := s.client.Put(t.Context(), s.recordKey(&v.Rollout), encode(v.Rollout))
	testenv.Must(t, err)
	s.bound(v.Targets[0].Target, noon, reason.RolloutPaused)
	s.bound(v.Targets[0].Target, afterExpiry)
}

func TestScheduledRolloutRefusesOnlyItsTwin(t *testing.T) {
	s := inMemory(t, 2)
	saturday := Request{Update: true, NotBefore: noon.Add(72 * time.Hour)}
	s.start(saturday)
	_, err := s.try(saturday)
	s.fails(err, ErrConflict, "is not over")
	s.start(Request{NotBefore: saturday.NotBefore.Add(time.Hour)})
	s.start(Request{Update: true, Names: []string{"id0"}})
	_, err = s.Start(t.Context(), Request{Group: "web", Names: []string{"id1"}}, s.fleet, saturday.NotBefore)
	s.fails(err, ErrConflict, "is not over")
}
