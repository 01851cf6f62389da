package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/cmd/internal/logging"
)

func newWatchCommand(s *session) *cobra.Command {
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Show the plan, and update it when it changes",
		Long: `watch shows the plan and updates it until you press Ctrl-C. With -o json it prints one JSON value for each
change. If the store stops answering, it warns and goes on.`,
		Example: `  locksmithctl watch
  locksmithctl watch -o json | jq -c '.machines[] | [.hostname, .standing]'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if interval <= 0 {
				return &failure{text: fmt.Sprintf("--interval %v: it must be above 0.", interval)}
			}
			return s.connected(cmd, "watching", func() error { return s.watch(cmd.Context(), interval) })
		},
	}
	cmd.Flags().DurationVar(&interval, "interval", time.Second, "time between two updates")
	return cmd
}

func (s *session) watch(ctx context.Context, interval time.Duration) error {
	inPlace := logging.IsTerminal(s.cmd.OutOrStdout()) && !s.json()
	tick := time.Tick(interval)
	for shown, isSilent := "", false; ; {
		readCtx, cancel := context.WithTimeout(ctx, s.client.Timeout)
		p, err := s.reports().Plan(readCtx, s.group)
		timedOut := readCtx.Err() != nil
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && (shown == "" || !timedOut):
			return err
		case err != nil && !isSilent:
			s.warn("the store does not answer, so the plan may be out of date; still trying")
		case err == nil && (inPlace || isSilent || p.Digest() != shown):
			if err := s.showUpdate(p, inPlace, shown == ""); err != nil {
				return err
			}
			shown = p.Digest()
		}
		isSilent = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

func (s *session) showUpdate(p *plan.Plan, inPlace, isFirst bool) error {
	err := s.show(p, func(w io.Writer) {
		if inPlace {
			fmt.Fprint(w, "\x1b[H\x1b[2J") // clears the screen
		} else if !isFirst {
			fmt.Fprintln(w)
		}
		printPlan(w, p, false)
	})
	if isFirst || inPlace && len(p.Machines) == 0 {
		s.warnIfEmpty()
	}
	return err
}
