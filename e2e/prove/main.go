// Command prove shows which protections the locks of package recipes need. Some experiments leave a protection out on
// purpose and must find a violation; the others must find none. It prints the result of each experiment and exits with 1
// if one differs from the expectation.
//
//  1. The holder has read a number and checked that it has the lock. Before it writes, it is cut off for longer than its
//     lease lasts. The next holder works, then the first one writes. A violation is a lost update.
//  2. As 1, but the first holder writes between the read and the write of the next one.
//  3. Locks before and after the restore of a backup. A violation is a token that did not rise.
//
// Command faults uses all recipes while members, networks and processes with locks fail. It also checks that no holder
// believes that it has a lock that the next holder has, with a store whose clock is fast.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/coordd/coordd/e2e/trial"
)

func main() {
	bin := flag.String("bin", "bin", "folder of the executables coordd and coordctl")
	server := flag.String("server", "", "another server to test, with etcd's flags (default: coordd in the folder of -bin)")
	only := flag.String("run", "", "run only the experiments whose names match this regular expression")
	quick := flag.Bool("quick", false, "few trials")
	flag.Parse()
	pattern, err := regexp.Compile(*only)
	if err != nil {
		fmt.Fprintln(os.Stderr, "prove:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(run(ctx, programs{server: cmp.Or(*server, filepath.Join(*bin, "coordd")), ctl: filepath.Join(*bin, "coordctl")}, *quick, pattern))
}

// run runs the experiments in a new folder, which it removes if everything succeeds.
func run(ctx context.Context, p programs, quick bool, only *regexp.Regexp) (exitCode int) {
	dir, err := os.MkdirTemp("", "coordd-prove-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "prove:", err)
		return 1
	}
	begin := time.Now()
	findings, err := prove(ctx, p, dir, quick, only)
	agree := tabulate(os.Stdout, findings)
	fmt.Printf("%v\n", time.Since(begin).Round(time.Second))
	if err != nil {
		fmt.Fprintln(os.Stderr, "prove:", err)
	}
	if err != nil || !agree {
		fmt.Fprintf(os.Stderr, "Logs: %s\n", dir)
		return 1
	}
	os.RemoveAll(dir)
	return 0
}

// arm is an experiment with a known expected result. The arms that must find violations show that
// the test program can find them. Only then do the arms without violations prove anything.
type arm struct {
	name  string
	found bool // whether the arm must find violations
	n     int  // number of trials
	run   experiment
}

// experiment runs n trials at once, with locks whose names begin with name.
type experiment func(t *trial.T, s *stage, name string, n int) outcome

// errTooSlow ends an experiment whose short leases were too short for this machine. It says nothing about the locks.
var errTooSlow = errors.New("the machine is too slow")

// withShortLeases returns an experiment that waits for leases to expire, so they are short. If the machine is too busy for
// them, it begins again with longer ones.
func withShortLeases(run func(t *trial.T, s *stage, name string, n int, ttlSeconds int64) outcome) experiment {
	return func(t *trial.T, s *stage, name string, n int) (found outcome) {
		for ttl := int64(shortTTLSeconds); ; ttl *= 2 {
			err := trial.Run(t, func(t *trial.T) { found = run(t, s, fmt.Sprintf("%s-ttl%d", name, ttl), n, ttl) })
			if errors.Is(err, errTooSlow) && ttl < longestTTLSeconds {
				continue
			}
			t.Check(err)
			if ttl > shortTTLSeconds {
				found.note = cmp.Or(found.note, fmt.Sprintf("repeated with leases of %d s: the machine is busy", ttl))
			}
			return found
		}
	}
}

// outcome is the result of an arm's trials.
type outcome struct {
	violations int
	note       string
}

// arms returns all experiments.
func arms(quick bool) []arm {
	locks := 100
	if quick {
		locks = 8
	}
	return []arm{
		{"1 unfenced, cut off past the TTL after Valid", true, locks, withShortLeases(overtaking{unchecked: true}.run)},
		{"1 the same, fenced", false, locks, withShortLeases(overtaking{advance: true}.run)},
		{"2 a mark that is not raised before the first read", true, locks, withShortLeases(overtaking{early: true}.run)},
		{"2 the same, raised", false, locks, withShortLeases(overtaking{advance: true, early: true}.run)},
		{"3 a backup restored, the epoch as before", true, locks, restore(false)},
		{"3 the same, the epoch raised", false, locks, restore(true)},
		{"3 restored under load, the epoch raised", false, min(locks, 20), withShortLeases(restoreUnderLoad)},
	}
}

// finding is an executed arm.
type finding struct {
	arm
	outcome
	err error
}

// agrees reports whether the arm had the expected result.
func (f finding) agrees() bool { return f.err == nil && f.n > 0 && f.found == (f.violations > 0) }

// prove runs the arms whose names match only concurrently. They share a cluster.
func prove(ctx context.Context, p programs, dir string, quick bool, only *regexp.Regexp) (findings []finding, err error) {
	err = trial.Run(ctx, func(t *trial.T) {
		s := newStage(t, p, dir, 3)
		for _, a := range arms(quick) {
			if only.MatchString(a.name) {
				findings = append(findings, finding{arm: a})
			}
		}
		var running sync.WaitGroup
		for i := range findings {
			f := &findings[i]
			running.Go(func() {
				f.err = trial.Run(ctx, func(t *trial.T) { f.outcome = f.run(t, s, fmt.Sprintf("arm%d", i), f.n) })
			})
		}
		running.Wait()
	})
	return findings, err
}

// tabulate writes the table of results and reports whether all arms agree.
func tabulate(out io.Writer, findings []finding) (agree bool) {
	agree = true
	table := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(table, "experiment\ttrials\tviolations\texpected\tresult\t")
	for _, f := range findings {
		expected, result := "none", "ok"
		if f.found {
			expected = "some"
		}
		if !f.agrees() {
			agree, result = false, "WRONG"
		}
		if f.err != nil {
			f.note = f.err.Error()
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%s\t%s\t%s\n", f.name, f.n, f.violations, expected, result, f.note)
	}
	table.Flush()
	return agree
}
