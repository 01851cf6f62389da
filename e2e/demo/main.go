// Command demo shows the project in under a minute with real processes: a cluster of three members with a spare
// machine, and six machines that all want to reboot now, while only one may be down. Meanwhile the cluster's leader is
// killed permanently, and the spare machine gets its vote. At the end the history of the store shows whether everything was
// correct.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coordd/coordd/e2e/trial"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute) // for a busy machine
	defer cancel()
	dir, err := os.MkdirTemp("", "coordd-demo-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
	d := &demo{timeline: newTimeline(), dir: dir, agent: "bin/locksmithd"}
	var claims []claim
	err = trial.Run(ctx, func(t *trial.T) { claims = d.run(t, "bin/coordd") })
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
	}
	if err != nil || !d.conclude(claims) {
		fmt.Fprintln(os.Stderr, "Logs:", dir)
		os.Exit(1)
	}
	os.RemoveAll(dir)
}

// Colors of terminals.
const (
	yellow  = "33"
	cyan    = "36"
	magenta = "35"
	green   = "32"
	red     = "1;31"
	plain   = "0"
)

// timeline prints one line for each event.
type timeline struct {
	start time.Time
	color bool
	mu    sync.Mutex // held while a line is printed
}

func newTimeline() *timeline {
	info, err := os.Stdout.Stat()
	terminal := err == nil && info.Mode()&os.ModeCharDevice != 0
	return &timeline{start: time.Now(), color: terminal && os.Getenv("NO_COLOR") == ""}
}

func (t *timeline) line(color, who, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fmt.Printf("%6.2fs  %s  %s\n", time.Since(t.start).Seconds(), t.paint(color, fmt.Sprintf("%-7s", who)), fmt.Sprintf(format, args...))
}

func (t *timeline) paint(color, s string) string {
	if !t.color {
		return s
	}
	return "\x1b[" + color + "m" + s + "\x1b[0m"
}

// conclude prints the claims and reports whether all are true.
func (t *timeline) conclude(claims []claim) (good bool) {
	fmt.Println("\nVerdict, from the store's history:")
	good = true
	for _, c := range claims {
		result := t.paint(green, "ok    ")
		if len(c.wrong) > 0 {
			good, result = false, t.paint(red, "FAILED")
		}
		fmt.Printf("  %s  %s\n", result, strings.Join(append([]string{c.what}, c.wrong...), "\n          "))
	}
	return good
}
