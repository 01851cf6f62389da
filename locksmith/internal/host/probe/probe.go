// Package probe asks a machine several questions at once, each with its own timeout. A probe is one such question.
package probe

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/locksmith/internal/deadline"
)

// Probe is one blocker or health check, with its answer.
type Probe struct {
	Name string
	Ask  func(context.Context) (found []string, err error)

	// Run sets these.
	Found []string
	Err   error
}

// List is probes that are asked together.
type List []Probe

// Add appends a probe.
func (all *List) Add(name string, ask func(context.Context) ([]string, error)) {
	*all = append(*all, Probe{Name: name, Ask: ask})
}

// Run asks the probes, several at once, and each for at most timeout.
func (all List) Run(ctx context.Context, atOnce int, timeout time.Duration) {
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	for i := range all {
		asking.Go(func() error {
			ctx, cancel := deadline.After(ctx, timeout)
			defer cancel()
			all[i].Found, all[i].Err = all[i].Ask(ctx)
			return nil
		})
	}
	_ = asking.Wait() // each probe keeps its error
}
