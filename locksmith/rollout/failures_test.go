package rollout

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// morning is after the expiry of an update of startNight.
var morning = noon.Add(2 * time.Hour)

func (s *site) startNight() *View {
	s.Helper()
	return s.start(Request{Update: true, UnlessFailed: true, Expires: noon.Add(time.Hour)})
}

func (s *site) tryAt(now time.Time, q Request) (*View, error) {
	q.Group = "web"
	return s.Start(s.Context(), q, s.fleet, now)
}

// updateByHand starts an update of one machine in the morning, in which that reaches a state. It expires within a minute.
func (s *site) updateByHand(name string, state State) *View {
	s.Helper()
	v, err := s.tryAt(morning, Request{Update: true, Names: []string{name}, Expires: morning.Add(time.Minute)})
	testenv.Must(s.T, err)
	s.report(v.Targets[0].Target, state)
	return v
}

func (s *site) cancelAt(now time.Time, v *View) error {
	_, err := s.Cancel(s.Context(), v.ID, Decision{At: now})
	return err
}

// In each case the canary has failed in a night. Then something happens, and the next night asks.
func TestUnlessFailed(t *testing.T) {
	retry := func(now time.Time) func(*site, *View) {
		return func(s *site, v *View) { testenv.Must(s.T, s.Retry(s.Context(), v, v.Targets[:1], now)) }
	}
	for name, test := range map[string]struct {
		then      func(*site, *View)
		isRefused bool
	}{
		"expiry":                 {func(*site, *View) {}, true},
		"retry before expiry":    {retry(noon), false},
		"retry after expiry":     {retry(morning), false},
		"recovery":               {func(s *site, v *View) { s.report(v.Targets[0].Target, Done) }, false},
		"cancel after expiry":    {func(s *site, v *View) { testenv.Must(s.T, s.cancelAt(morning, v)) }, false},
		"update of the canary":   {func(s *site, _ *View) { s.updateByHand("web-0", Done) }, false},
		"update of another":      {func(s *site, _ *View) { s.updateByHand("web-1", Done) }, true},
		"update that never runs": {func(s *site, _ *View) { s.updateByHand("web-0", Waiting) }, true},
		"update that fails too":  {func(s *site, _ *View) { s.updateByHand("web-0", Failed) }, true},
		"cancel of that update":  {func(s *site, _ *View) { testenv.Must(s.T, s.cancelAt(morning, s.updateByHand("web-0", Failed))) }, false},
		"retry that fails":       {func(s *site, v *View) { retry(noon)(s, v); s.report(v.Targets[0].Target, Failed) }, true},
		"skip after expiry": {func(s *site, v *View) {
			testenv.Must(s.T, s.Skip(s.Context(), v, v.Targets[:1], Decision{At: morning}))
		}, false},
		"many reboots": {func(s *site, _ *View) {
			for range keptInactive + 2 {
				v, err := s.tryAt(morning, Request{Names: []string{"web-0"}})
				testenv.Must(s.T, err)
				s.report(v.Targets[0].Target, Done)
			}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := inMemory(t, 3)
			v := s.startNight()
			s.report(v.Targets[0].Target, Failed)
			test.then(s, s.view(v))

			_, err := s.tryAt(noon.Add(24*time.Hour), Request{Update: true, UnlessFailed: true})
			if test.isRefused {
				s.fails(err, ErrConflict, "has failed on web-0.example.com")
			} else {
				testenv.Must(t, err)
			}
		})
	}
}

func TestNightsWithoutAFailure(t *testing.T) {
	s := inMemory(t, 3)
	v := s.startNight()
	s.report(v.Targets[0].Target, Done)

	_, err := s.try(Request{Update: true, UnlessFailed: true})
	s.fails(err, ErrConflict, "is not over for web-1")

	s.fails(s.cancelAt(morning, v), ErrConflict, "it has expired")
	s.fails(s.Skip(s.Context(), v, v.Targets[1:], Decision{At: morning}), ErrConflict, "it has expired")
	_, err = s.tryAt(morning, Request{Update: true, UnlessFailed: true})
	testenv.Must(t, err)

	_, err = s.try(Request{UnlessFailed: true})
	s.fails(err, ErrInvalid, "only to an update")
}
