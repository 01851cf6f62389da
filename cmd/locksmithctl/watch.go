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
change.`,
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
	for shown := ""; ; {
		readCtx, cancel := context.WithTimeout(ctx, s.client.Timeout)
		p, err := plan.Read(readCtx, s.group)
		cancel()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		if digest := p.Digest(); inPlace || digest != shown {
			if err := s.show(p, func(w io.Writer) {
				if inPlace {
					fmt.Fprint(w, "\x1b[H\x1b[2J") // clears the screen
				} else if shown != "" {
					fmt.Fprintln(w)
				}
				printPlan(w, p, false)
			}); err != nil {
				return err
			}
			shown = digest
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}
