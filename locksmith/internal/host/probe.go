package host

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/locksmith/internal/deadline"
)

// probe is one blocker or health check, with its answer.
type probe struct {
	name string
	ask  func(context.Context) (found []string, err error)

	found []string
	err   error
}

type probes []probe

func (all *probes) add(name string, ask func(context.Context) ([]string, error)) {
	*all = append(*all, probe{name: name, ask: ask})
}

// run asks the probes, several at once, and each for at most timeout.
func (all probes) run(ctx context.Context, atOnce int, timeout time.Duration) {
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	for i := range all {
		asking.Go(func() error {
			ctx, cancel := deadline.After(ctx, timeout)
			defer cancel()
			all[i].found, all[i].err = all[i].ask(ctx)
			return nil
		})
	}
	_ = asking.Wait() // each probe keeps its error
}
