package hedging

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/recipes/retry"
)

// call is how a member answers one call of a race.
type call struct {
	after time.Duration
	err   error
}

// Copies begin after 1 s, 3 s and 5 s, as long as the case has calls for them.
func TestRace(t *testing.T) {
	silent := call{after: time.Hour}
	for name, c := range map[string]struct {
		calls  []call
		winner int // its value and its error are the result
		begun  int32
	}{
		"a quick answer needs no copy":          {[]call{{}, {}}, 0, 1},
		"a quick error needs no copy":           {[]call{{err: rpctypes.ErrNoLeader}, {}}, 0, 1},
		"a copy overtakes a silent member":      {[]call{silent, {}, {}}, 1, 2},
		"the first call can still win":          {[]call{{after: 2 * time.Second}, silent, {}}, 0, 2},
		"copies go on after the first has lost": {[]call{{2 * time.Second, rpctypes.ErrNoLeader}, silent, {}}, 2, 3},
		"a permanent error decides":             {[]call{silent, {err: rpctypes.ErrPermissionDenied}, {}}, 1, 2},
		"the last error counts":                 {[]call{{9 * time.Second, rpctypes.ErrTimeout}, {err: rpctypes.ErrNoLeader}}, 0, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var begun, ended atomic.Int32
				another := func() bool { return int(begun.Load()) < len(c.calls) }
				winner, err := Race(t.Context(), time.Second, 2*time.Second, another, func(ctx context.Context, _ bool) (int, error) {
					i := int(begun.Add(1)) - 1
					defer ended.Add(1)
					if !retry.Sleep(ctx, c.calls[i].after) {
						time.Sleep(time.Second) // Race must wait for this
						return i, ctx.Err()
					}
					return i, c.calls[i].err
				})

				if want := c.calls[c.winner].err; winner != c.winner || !errors.Is(err, want) {
					t.Errorf("got call %d with %v, want call %d with %v", winner, err, c.winner, want)
				}
				endedInTime := ended.Load()
				time.Sleep(time.Minute)
				if begun.Load() != c.begun || endedInTime != c.begun {
					t.Errorf("%d calls have begun, and %d had ended at the return; want %d", begun.Load(), endedInTime, c.begun)
				}
			})
		})
	}
}
