//go:build !race

package sim_test

import (
	"runtime/debug"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/sim"
	"github.com/coordd/coordd/e2e/testenv"
)

func runJoin(t *testing.T, o sim.Options) (r *sim.Report) {
	cryptotest.SetGlobalRandom(t, o.Seed)
	synctest.Test(t, func(*testing.T) { r = sim.RunJoin(o) })
	return r
}

// TestJoin simulates machines with --join that move, are copied, erased and restored. It runs the first seed twice: both runs must
// be the same, event by event.
func TestJoin(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a run allocates much and keeps little
	sum := totals{Counts: map[string]int{}}
	started := time.Now()
	for i := range uint64(testenv.Rounds(3, *seeds)) {
		if *limit == 0 && t.Failed() || *limit > 0 && time.Since(started) > *limit {
			break
		}
		o := options(t, *first+i)
		r := runJoin(t, o)
		sum.add(r)
		if r.Violation != "" {
			sum.Violations = append(sum.Violations, finding{o.Seed, r.Violation, ""})
			t.Errorf("seed %d: %s\n%s\nincidents: %s\nrepeat: go test ./coordd/internal/sim -run TestJoin -v -seed %[1]d -seeds 1 -once -events",
				o.Seed, r.Violation, r.Config, strings.Join(r.Faults, "; "))
		}
		if i == 0 && !*once {
			if again := runJoin(t, o); again.Hash != r.Hash {
				t.Errorf("seed %d: the first run has the trace %x, the second one %x", o.Seed, r.Hash, again.Hash)
			}
		}
	}
	t.Log(sum)
}
