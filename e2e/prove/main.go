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
	"errors"
	"fmt"
	"io"
	"os"
	"text/tabwriter"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

func main() {
	experiment.Main(func(t *experiment.T) {
		all, dir := arms(100), must.Get(os.MkdirTemp("", "coordd-prove-"))
		prove(t, "bin", dir, all)
		if !tabulate(os.Stdout, all) {
			t.Fatalf("an experiment differs from the expectation; logs: %s", dir)
		}
		os.RemoveAll(dir)
	})
}

// arm is an experiment with a known expected result. The arms that must find violations show that
// the test program can find them. Only then do the arms without violations prove anything.
type arm struct {
	name  string
	finds bool // whether the arm must find violations
	n     int  // number of trials
	run   scenario

	violations int
	err        error
}

// scenario runs n trials at once, with locks whose names begin with name. Leases whose end it waits for have ttlSeconds.
type scenario func(t *experiment.T, s *stage, name string, n int, ttlSeconds int64) (violations int)

// arms returns all experiments.
func arms(n int) []*arm {
	return []*arm{
		{name: "1 unfenced, cut off past the TTL after Valid", finds: true, n: n, run: staleHolder{unfenced: true}.run},
		{name: "1 the same, fenced", n: n, run: staleHolder{advance: true}.run},
		{name: "2 a mark that is not raised before the first read", finds: true, n: n, run: staleHolder{early: true}.run},
		{name: "2 the same, raised", n: n, run: staleHolder{advance: true, early: true}.run},
		{name: "3 a backup restored, the epoch as before", finds: true, n: n, run: restore(false)},
		{name: "3 the same, the epoch raised", n: n, run: restore(true)},
		{name: "3 restored under load, the epoch raised", n: min(n, 20), run: restoreUnderLoad},
	}
}

const (
	shortTTLSeconds  = 4   // of leases whose expiry trials wait for
	maxTTLSeconds    = 32  // of the same on a busy machine
	steadyTTLSeconds = 600 // of holders without faults
)

// prove runs the arms concurrently. They share a cluster. bin is the directory of coordd and coordctl.
func prove(t *experiment.T, bin, dir string, arms []*arm) {
	s := newStage(t, bin, dir, 3)
	t.Each(len(arms), func(i int) { arms[i].try(t, s, fmt.Sprint("arm", i)) })
}

// try runs an arm. A session that expires although nothing has cut it off says nothing about the locks: the machine is too busy for
// short leases. Then the arm begins again with longer ones.
func (a *arm) try(t *experiment.T, s *stage, name string) {
	for ttl := int64(shortTTLSeconds); ttl <= maxTTLSeconds; ttl *= 2 {
		a.err = experiment.Run(t, func(t *experiment.T) { a.violations = a.run(t, s, fmt.Sprintf("%s-ttl%d", name, ttl), a.n, ttl) })
		if !errors.Is(a.err, recipes.ErrSessionExpired) && !errors.Is(a.err, recipes.ErrLeaseGone) {
			return
		}
		fmt.Fprintf(os.Stderr, "%s: leases of %d s are too short for this machine: %v\n", a.name, ttl, a.err)
	}
}

// tabulate writes the table of results and reports whether all are as expected.
func tabulate(out io.Writer, arms []*arm) (expected bool) {
	expected = true
	table := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(table, "experiment\ttrials\tviolations\tmust find some\tresult")
	for _, a := range arms {
		result := "ok"
		if a.err != nil || a.n == 0 || a.finds != (a.violations > 0) {
			expected, result = false, fmt.Sprint(errors.Join(errors.New("WRONG"), a.err))
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%t\t%s\n", a.name, a.n, a.violations, a.finds, result)
	}
	_ = table.Flush() // text for a terminal
	return expected
}
