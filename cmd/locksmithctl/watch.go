package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/recipes/human"
)

func watchCommand(f *pflag.FlagSet) command {
	var interval time.Duration
	f.DurationVar(&interval, "interval", time.Second, "time between two updates")
	return command{
		Use:   "watch",
		Short: "Show the plan, and update it when it changes",
		Long: `watch shows the plan and updates it until you press Ctrl-C. With -o json it prints one JSON value for each
change. If the store stops answering, it warns and continues.`,
		Example: `  locksmithctl watch
  locksmithctl watch -o json | jq -c '.machines[] | [.hostname, .standing]'`,
		Doing: "watching",
		Args:  cobra.NoArgs,
		Check: func(request) error {
			if interval <= 0 {
				return &failure{text: fmt.Sprintf("--interval %v: it must be above 0.", human.Duration(interval))}
			}
			return nil
		},
		Run: func(r request) error {
			w := &watcher{request: r, inPlace: logging.IsTerminal(r.cmd.OutOrStdout()) && !r.json()}
			return r.connect(func(request) error { return w.run(interval) })
		},
	}
}

// watcher shows the plan of a group whenever it changes.
type watcher struct {
	request
	inPlace bool // each plan replaces the last on the terminal

	shown   string // digest of the last plan; "": none was shown yet
	isStale bool   // the store has not answered the last read
}

// run updates the plan at each interval, until the user interrupts it.
func (w *watcher) run(interval time.Duration) error {
	tick := time.Tick(interval)
	for {
		if err := w.update(); err != nil {
			return err
		}
		select {
		case <-w.Ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// update reads the plan, and shows it if that is of use. After the first plan, an outage of the store is only a warning.
func (w *watcher) update() error {
	ctx, cancel := context.WithTimeout(w.Ctx, w.client.Timeout)
	defer cancel()
	p, err := w.reports().Plan(ctx, w.group)
	if w.Ctx.Err() != nil {
		return nil
	}

	wasStale := w.isStale
	w.isStale = err != nil
	if err != nil {
		if w.shown == "" || ctx.Err() == nil {
			return err
		}
		if !wasStale {
			w.warn("the store does not answer, so the plan may be out of date; still trying")
		}
		return nil
	}

	// On a terminal, the ages in the table change even if the plan does not.
	if w.inPlace || wasStale || p.Digest() != w.shown {
		return w.show(p)
	}
	return nil
}

func (w *watcher) show(p *plan.Plan) error {
	const listsIdle = false
	isFirst := w.shown == ""
	w.shown = p.Digest()

	err := w.print(result{JSON: p, Text: func(out io.Writer) {
		if w.inPlace {
			fmt.Fprint(out, "\x1b[H\x1b[2J") // clears the screen
		} else if !isFirst {
			fmt.Fprintln(out)
		}
		render.Plan(out, p, listsIdle)
	}})

	hasErasedWarning := w.inPlace && len(p.Machines) == 0
	if isFirst || hasErasedWarning {
		w.warnIfEmpty()
	}
	return err
}
