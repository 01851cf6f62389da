package checks

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/recipes/human"
)

// Probe is one blocker or health check, with its answer.
type Probe struct {
	Name string
	Ask  func(context.Context) (found []string, err error)

	// Run sets these.
	Found []string
	Err   error
}

// Probes are questions about the machine that are asked together, so that a slow one does not delay the others.
type Probes []Probe

// Add appends a probe.
func (all *Probes) Add(name string, ask func(context.Context) ([]string, error)) {
	*all = append(*all, Probe{Name: name, Ask: ask})
}

// Run asks the probes, several at once, and each for at most timeout.
func (all Probes) Run(ctx context.Context, atOnce int, timeout time.Duration) {
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	for i := range all {
		asking.Go(func() error {
			ctx, cancel := human.WithTimeout(ctx, timeout)
			defer cancel()
			all[i].Found, all[i].Err = all[i].Ask(ctx)
			return nil
		})
	}
	_ = asking.Wait() // each probe keeps its error
}
