package restart

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// newCandidate returns a machine whose unit is under lock-leader@, and a function that changes the state of its candidate.
func newCandidate(t *testing.T, state standby.State) (*fleet, Config, func(standby.State)) {
	f, dir := &fleet{t, coordtest.Start(t)}, standbytest.NewDir(t)
	c := f.config("a")
	c.Admission.Candidates, c.StableFor = handover.In(dir), 0
	candidate := standbytest.Start(t, dir, unit, standby.Status{State: state})
	return f, c, func(next standby.State) { candidate.Set(func(s *standbytest.State) { s.State = next }) }
}

// standsBy asserts that the machine has no slot, and has not proven the release to later stages.
func (f *fleet) standsBy(c Config, err error) {
	f.t.Helper()
	if !errors.Is(err, ErrStandby) {
		f.t.Fatalf("the error is %v, want ErrStandby", err)
	}
	f.free(c)
	events, err := c.Group.History(f.t.Context(), 100)
	if err != nil || slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == slots.Returned }) {
		f.t.Errorf("the history is %+v, %v; want no return", events, err)
	}
}

func TestRestartFailsWhileNoMachineRunsTheService(t *testing.T) {
	f, dir := &fleet{t, coordtest.Start(t)}, standbytest.NewDir(t)
	c := f.config("a")
	c.Admission.Candidates = handover.In(dir)
	standbytest.Start(t, dir, unit, standby.Status{State: standby.BackingOff, IsDown: true})
	if err := Run(t.Context(), c, &fake{}); !errors.Is(err, ErrNoUnit) {
		t.Errorf("the error is %v, want ErrNoUnit", err)
	}
}

func TestOnlyTheLeaderRestarts(t *testing.T) {
	f, c, become := newCandidate(t, standby.Ready)
	systemd := &fake{}
	for _, state := range []standby.State{standby.Ready, standby.Withdrawn, standby.BackingOff, standby.Connecting} {
		become(state)
		f.standsBy(c, Run(t.Context(), c, systemd))
	}
	become(standby.Leading)
	testenv.Must(t, Run(t.Context(), c, systemd))
	if systemd.began != 1 {
		t.Errorf("the unit was restarted %d times", systemd.began)
	}
}

func TestLeadershipMovesDuringTheWait(t *testing.T) {
	f, c, become := newCandidate(t, standby.Leading)
	c.OnWarning = func(reason.List) { become(standby.Ready) } // it is called with the slot
	systemd := &fake{}
	f.standsBy(c, Run(t.Context(), c, systemd))
	if systemd.began != 0 {
		t.Error("the unit was restarted")
	}
}

// stopping is a service manager whose unit ends, and whose candidate notices that only later.
type stopping struct {
	*fake
	notice func()
}

func (s stopping) Unit(ctx context.Context, name string) (systemd.Unit, error) {
	if s.began > 0 {
		s.notice()
	}
	return s.fake.Unit(ctx, name)
}

func TestLeadershipMovesDuringTheRestart(t *testing.T) {
	for name, test := range map[string]struct {
		unit      systemd.Unit
		state     standby.State
		isFailure bool
	}{
		"the start is skipped":            {systemd.Unit{Activity: systemdtest.Inactive, Invocation: "1"}, standby.Ready, false},
		"the unit was fenced before":      {systemd.Unit{Activity: systemdtest.Failed, Invocation: "1"}, standby.Connecting, false},
		"the new release exits":           {systemd.Unit{Activity: systemdtest.Inactive, Invocation: "2"}, standby.BackingOff, true},
		"it fails, and the back-off ends": {systemd.Unit{Activity: systemdtest.Failed, Invocation: "2"}, standby.Ready, true},
	} {
		t.Run(name, func(t *testing.T) {
			f, c, become := newCandidate(t, standby.Leading)
			test.unit.Load = systemdtest.Loaded
			systemd := &fake{after: []systemd.Unit{test.unit}, restart: func(context.Context) error { return errors.New("it does not run") }}
			err := Run(t.Context(), c, stopping{systemd, func() { become(test.state) }})
			if test.isFailure {
				isKept(t, err, "it does not run")
				err = Run(t.Context(), c, systemd) // the operator repeats it
			}
			f.standsBy(c, err)
		})
	}
}
