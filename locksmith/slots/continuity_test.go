package slots

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/coordtest"
)

func TestNoGrantRightAfterAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		policy    Policy
		hasAgent  bool
		outage    time.Duration
		isRefused bool
	}{
		"an outage":        {Policy{}, true, 25 * time.Second, true},
		"an election":      {Policy{}, true, 4 * time.Second, false},
		"with the opt-out": {Policy{IgnoreMissing: true}, true, 25 * time.Second, false},
		"without agents":   {Policy{}, false, 25 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := coordtest.Start(t)
			g := newGroup(t, server.NewClient(t).Client, "web")
			setPolicy(t, g, c.policy)
			if c.hasAgent {
				boot(t, g, Status{ID: "a"})
			}
			server.Pause()
			time.AfterFunc(c.outage, server.Resume)
			if _, err := g.Acquire(t.Context(), Request{ID: "a"}); errors.Is(err, ErrRefused) != c.isRefused {
				t.Errorf("%s: Acquire returns %v", name, err)
			}
			if c.isRefused {
				time.Sleep(afterGap)
				_, err := g.Acquire(t.Context(), Request{ID: "a"})
				testenv.Must(t, err)
			}
		})
	}
}

func TestNewClientInheritsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t, coordtest.Start(t).NewClient(t).Client, "web")
		boot(t, g, Status{ID: "a"})
		g.Continuity().Inherit(time.Now().Add(-time.Second))
		if _, err := g.Acquire(t.Context(), Request{ID: "a"}); !errors.Is(err, ErrRefused) {
			t.Errorf("Acquire returns %v, want a refusal", err)
		}
	})
}
