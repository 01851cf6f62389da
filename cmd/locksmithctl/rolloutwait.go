package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/coordd/coordd/cmd/internal/locksmith/report"
	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

func newRolloutWaitCommand(s *session) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait [ID]",
		Short: "Wait until a rollout is done, failed or stuck",
		Long: `wait shows the progress on standard error, and the status on standard output when the rollout is over or no machine
can go on without a person. It waits through closed windows, soak times, 'rollout pause' and outages of the store.
Ctrl-C ends only the wait.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout wait
  locksmithctl rollout wait 4f2e81a06f --wait-timeout 2h -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.withRollouts(cmd, "waiting for the rollout", args, func() error {
				var r *rollout.Rollout
				err := s.within(func(ctx context.Context) (err error) {
					r, err = s.chooseRollout(ctx, args...)
					return err
				})
				if err != nil {
					return err
				}
				return s.awaitRollout(r, timeout)
			})
		},
	}
	addWaitTimeout(cmd, &timeout)
	return cmd
}

func addWaitTimeout(cmd *cobra.Command, timeout *time.Duration) {
	cmd.Flags().Func("wait-timeout", "longest wait, as a `duration` such as 2h; the rollout goes on (default no limit)", func(text string) (err error) {
		if *timeout, err = input.Duration(text); err == nil && *timeout == 0 {
			err = errors.New("it must be above 0")
		}
		return err
	})
}

// awaitRollout shows the progress of a rollout until it has an outcome. A timeout of 0 is none.
func (s *session) awaitRollout(r *rollout.Rollout, timeout time.Duration) error {
	ctx := s.cmd.Context()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	shown := newProgress(s.cmd.ErrOrStderr())
	var last *report.Report
	outcome, err := report.Wait(ctx, func() (*report.Report, error) {
		readCtx, cancel := context.WithTimeout(s.cmd.Context(), s.client.Timeout) // even the shortest wait looks once
		defer cancel()
		now, err := s.reports().Read(readCtx, r)
		switch {
		case err == nil:
			last = now
			shown.show(now)
		case readCtx.Err() == nil:
			return nil, err
		case ctx.Err() == nil:
			shown.say("Warning: the store does not answer; still trying.")
		}
		return now, nil
	})
	shown.erase()
	goesOn := fmt.Sprintf("Rollout %s goes on. To stop it, run: locksmithctl rollout cancel %[1]s", r.ID)
	switch {
	case err == nil:
		return s.showOutcome(outcome, false)
	case s.cmd.Context().Err() != nil:
		return &failure{text: "The wait was interrupted.", hint: goesOn}
	case ctx.Err() == nil:
		return err
	case last != nil && last.State.IsOutcome():
		return s.showOutcome(last, false)
	case last != nil:
		if err := s.show(last, func(w io.Writer) { s.printReport(w, last, false) }); err != nil {
			return err
		}
	}
	return &failure{text: fmt.Sprintf("No outcome within %s.", report.Duration(timeout)), hint: goesOn, code: exitNotAcquired}
}

// progress shows a wait. On a terminal it redraws its lines. Elsewhere it writes each change once.
type progress struct {
	out      io.Writer
	size     func() (width, height int) // nil unless out is a terminal
	drawn    int                        // lines on the terminal
	last     string                     // the last text of say
	problems map[string]bool            // that were written
}

func newProgress(out io.Writer) *progress {
	p := &progress{out: out, problems: map[string]bool{}}
	if logging.IsTerminal(out) {
		p.size = func() (int, int) {
			width, height, err := term.GetSize(int(out.(*os.File).Fd()))
			if err != nil || width == 0 {
				return 80, 24
			}
			return width, height
		}
	}
	return p
}

func (p *progress) show(r *report.Report) {
	var text strings.Builder
	if p.size != nil {
		printProgress(&text, r, true)
		printActive(&text, r)
		printProblems(&text, r.Problems, false)
		p.say(text.String())
		return
	}
	if state := fmt.Sprintf("%s: %s", r.State, r.Summary); state != p.last {
		p.last = state
		fmt.Fprintf(p.out, "%s %s\n", r.Now.Local().Format(time.TimeOnly), state)
	}
	printProblems(p.out, slices.DeleteFunc(slices.Clone(r.Problems), func(problem report.Problem) bool {
		id := problem.ID + problem.Hostname + problem.Why
		isOld := p.problems[id]
		p.problems[id] = true
		return isOld
	}), false)
}

// say replaces what the terminal shows. Elsewhere it writes the text, unless that is the last one.
func (p *progress) say(text string) {
	if text == p.last {
		return
	}
	if p.size == nil {
		p.last = text
		fmt.Fprintln(p.out, text)
		return
	}
	width, height := p.size()
	var lines []string
	for _, long := range strings.Split(strings.TrimRight(text, "\n"), "\n") {
		lines = append(lines, wrap(line.Printable(long), width)...)
	}
	lines = lines[:min(len(lines), max(1, height-1))] // what has scrolled away cannot be erased
	p.erase()
	// Without the terminal's own wrapping, wide characters cannot add a line.
	fmt.Fprintf(p.out, "\x1b[?7l%s\n\x1b[?7h", strings.Join(lines, "\n"))
	p.last, p.drawn = text, len(lines)
}

func (p *progress) erase() {
	if p.drawn > 0 {
		fmt.Fprintf(p.out, "\r\x1b[%dA\x1b[J", p.drawn)
	}
	p.drawn = 0
}

func wrap(text string, width int) (lines []string) {
	if text == "" {
		return []string{""}
	}
	for part := range slices.Chunk([]rune(text), width) {
		lines = append(lines, string(part))
	}
	return lines
}
