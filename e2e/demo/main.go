// Command demo shows the project in about two minutes with real processes, on a cluster of three members with a spare machine.
//
// First, three workers count under a fenced lock. One of them is frozen until it has lost the lock, and its late write is refused.
//
// Then a rollout reboots six machines, one at a time and the canary first. One does not come back, so the rollout
// is stuck until the demo runs the commands that the status suggests. Meanwhile the cluster's leader is killed permanently, and
// the spare machine gets its vote. At the end, the demo checks the file and the history of the store.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/fatih/color"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	pause := flag.Bool("pause", false, "wait for Enter while the rollout is stuck")
	counter := flag.String("worker", "", "run as one of the demo's workers, on this `file`; the arguments are the endpoints")
	flag.Parse()
	if *counter != "" {
		os.Exit(runWorker(flag.Args(), *counter))
	}

	limit := 8 * time.Minute // only to end a demo that hangs: a busy machine can need more than three minutes
	if *pause {
		limit = 24 * time.Hour
	}
	experiment.Main(func(t *experiment.T) {
		ctx, cancel := context.WithTimeoutCause(t, limit, fmt.Errorf("the demo has not finished within %v", limit))
		defer cancel()
		d := &demo{pause: *pause, start: time.Now(), machineLost: make(chan struct{}), dir: must.Get(os.MkdirTemp("", "coordd-demo-"))}
		experiment.Step("logs in "+d.dir, experiment.Run(ctx, func(t *experiment.T) {
			if !conclude(d.run(t)) {
				t.Fatalf("a claim is false")
			}
		}))
		os.RemoveAll(d.dir)
	})
}

// runWorker returns the exit code of a worker process.
func runWorker(endpoints []string, path string) int {
	err := work(context.Background(), endpoints, path)
	if err == nil {
		return 0
	}

	fmt.Fprintln(os.Stderr, err)
	if errors.Is(err, fence.ErrStale) {
		return exitRefused
	}
	return 1
}

// line prints an event. On a terminal, who has the color c.
func (d *demo) line(c color.Attribute, who, format string, args ...any) {
	fmt.Printf("%6.2fs  %s  %s\n", time.Since(d.start).Seconds(), color.New(c).Sprintf("%-7s", who), fmt.Sprintf(format, args...))
}

var alarming = color.New(color.Bold, color.FgRed)

// conclude prints the claims and reports whether all are true.
func conclude(claims []claim) (good bool) {
	fmt.Println("\nResults:")
	good = true
	for _, c := range claims {
		result := color.GreenString("ok    ")
		if len(c.wrong) > 0 {
			good, result = false, alarming.Sprint("FAILED")
		}
		fmt.Printf("  %s  %s\n", result, strings.Join(append([]string{c.what}, c.wrong...), "\n          "))
	}
	return good
}
