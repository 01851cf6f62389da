// Command demo shows the project in under a minute with real processes: a cluster of three members with a spare
// machine, and six machines that all want to reboot now, while only one may be down. Meanwhile the cluster's leader is
// killed permanently, and the spare machine gets its vote. At the end the history of the store shows whether everything was
// correct.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/fatih/color"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

func main() {
	experiment.Main(func(t *experiment.T) {
		ctx, cancel := context.WithTimeout(t, 3*time.Minute) // for a busy machine
		defer cancel()
		d := &demo{start: time.Now(), dir: must.Get(os.MkdirTemp("", "coordd-demo-"))}
		experiment.Step("logs in "+d.dir, experiment.Run(ctx, func(t *experiment.T) {
			if !conclude(d.run(t)) {
				t.Fatalf("a claim is false")
			}
		}))
		os.RemoveAll(d.dir)
	})
}

// line prints an event. On a terminal, who has the color c.
func (d *demo) line(c color.Attribute, who, format string, args ...any) {
	fmt.Printf("%6.2fs  %s  %s\n", time.Since(d.start).Seconds(), color.New(c).Sprintf("%-7s", who), fmt.Sprintf(format, args...))
}

var alarming = color.New(color.Bold, color.FgRed)

// conclude prints the claims and reports whether all are true.
func conclude(claims []claim) (good bool) {
	fmt.Println("\nVerdict, from the store's history:")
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
