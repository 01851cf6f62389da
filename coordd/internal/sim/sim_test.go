//go:build !race

package sim_test

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/coordd/coordd/coordd/internal/sim"
	"github.com/coordd/coordd/e2e/testenv"
)

var (
	seeds    = flag.Int("seeds", 24, "how many seeds to simulate")
	first    = flag.Uint64("seed", 1, "the first seed")
	fresh    = flag.Bool("fresh", false, "begin at a random seed")
	step     = flag.Uint64("step", 1, "difference between two seeds")
	faults   = flag.String("faults", "", "keep these faults only, by number: 3,7; none: -")
	length   = flag.Duration("length", 0, "length of the phase with faults; 0: the seed decides")
	once     = flag.Bool("once", false, "do not run each seed twice")
	minimize = flag.Bool("minimize", false, "look for fewer faults with which a seed still fails")
	limit    = flag.Duration("for", 0, "start no seed after this time; 0: no limit")
	result   = flag.String("result", "", "write the totals to this file, as JSON")
	parallel = flag.Int("processes", 1, "share the seeds among processes; 0: one for each processor")
	events   = flag.Bool("events", false, "print each event")
)

// run simulates one seed and sets all sources of randomness.
func run(t *testing.T, o sim.Options) *sim.Report {
	cryptotest.SetGlobalRandom(t, o.Seed)
	return sim.Run(o)
}

func options(t *testing.T, seed uint64) sim.Options {
	o := sim.Options{Seed: seed, Length: *length}
	if *faults != "" {
		o.Faults = []int{}
	}
	for word := range strings.SplitSeq(strings.Trim(*faults, "-"), ",") {
		if word == "" {
			continue
		}
		n, err := strconv.Atoi(word)
		if err != nil {
			t.Fatal(err)
		}
		o.Faults = append(o.Faults, n)
	}
	if *events {
		o.Trace = os.Stdout
	}
	return o
}

// TestSim simulates each seed twice. The second run must be the same, event by event;
// otherwise a violation could not be reproduced.
func TestSim(t *testing.T) {
	begin := *first
	if *fresh {
		var b [4]byte
		rand.Read(b[:])
		begin = uint64(binary.LittleEndian.Uint32(b[:]))
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // a run allocates much and keeps little
	if *parallel == 0 {
		*parallel = runtime.NumCPU()
	}
	if *parallel > 1 && *seeds > 1 {
		share(t, begin)
		return
	}
	started := time.Now()
	sum := totals{Counts: map[string]int{}}
	for i := range uint64(testenv.Rounds(2, *seeds)) {
		if *limit > 0 && time.Since(started) > *limit {
			break
		}
		o := options(t, begin+i**step)
		r := run(t, o)
		sum.add(r)
		if !*once {
			if again := run(t, o); again.Hash != r.Hash {
				t.Errorf("seed %d: the first run has the trace %x, the second one %x", o.Seed, r.Hash, again.Hash)
			}
		}
		if r.Violation != "" {
			sum.Violations = append(sum.Violations, finding{o.Seed, r.Violation, tell(t, o, r)})
			if *limit == 0 {
				break // one violation is enough to work on
			}
		}
	}
	t.Log(sum)
	if *result != "" {
		sum.write(t, *result)
	}
}

// share divides the seeds between several processes, because a process has only one random
// source for raft.
func share(t *testing.T, begin uint64) {
	started := time.Now()
	sum := totals{Counts: map[string]int{}}
	parts := make([]totals, *parallel)
	var running sync.WaitGroup
	for i := range parts {
		part := filepath.Join(t.TempDir(), fmt.Sprint(i))
		count := (*seeds + *parallel - 1 - i) / *parallel
		child := exec.Command(os.Args[0], "-test.run=^TestSim$", "-test.timeout=0", "-seeds", fmt.Sprint(count), "-seed", fmt.Sprint(begin+uint64(i)),
			"-step", fmt.Sprint(*parallel), "-for", limit.String(), "-length", length.String(), "-faults", *faults, "-result", part,
			fmt.Sprintf("-once=%t", *once), fmt.Sprintf("-minimize=%t", *minimize))
		running.Go(func() {
			if out, err := child.CombinedOutput(); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
			parts[i].read(t, part)
		})
	}
	running.Wait()
	for _, p := range parts {
		sum.merge(p)
	}
	t.Logf("in %v: %v", time.Since(started).Round(time.Second), sum)
	if *result != "" {
		sum.write(t, *result)
	}
}

// tell describes the violation of a seed and returns the command that reproduces it.
func tell(t *testing.T, o sim.Options, r *sim.Report) (again string) {
	if *minimize {
		o.Trace = nil
		o, r = sim.Minimize(o, func(o sim.Options) *sim.Report { return run(t, o) })
	}
	again = fmt.Sprintf("make sim SEED=%d", o.Seed)
	if o.Faults != nil {
		again += " FAULTS=" + strings.Trim(strings.ReplaceAll(fmt.Sprint(o.Faults), " ", ","), "[]")
	}
	if o.Length != 0 {
		again += fmt.Sprintf(" LENGTH=%s", o.Length)
	}
	kept := r.Faults
	if o.Faults != nil {
		kept = nil
		for _, n := range o.Faults {
			kept = append(kept, r.Faults[n])
		}
	}
	t.Errorf("seed %d: %s\nwith %s\nfaults:\n  %s\nto repeat: %s", o.Seed, r.Violation, r.Config, strings.Join(kept, "\n  "), again)
	return again
}

// totals adds up the results of runs. Its JSON is for the report.
type totals struct {
	Seeds        int            `json:"seeds"`
	ClusterHours float64        `json:"cluster_hours"`
	Violations   []finding      `json:"violations"`
	Counts       map[string]int `json:"counts"`
}

// finding is a seed with a violation.
type finding struct {
	Seed      uint64 `json:"seed"`
	Violation string `json:"violation"`
	Again     string `json:"again"` // command that reproduces it
}

func (s *totals) add(r *sim.Report) {
	s.merge(totals{Seeds: 1, ClusterHours: r.Time.Hours(), Counts: r.Counts})
}

func (s *totals) merge(o totals) {
	s.Seeds += o.Seeds
	s.ClusterHours += o.ClusterHours
	s.Violations = append(s.Violations, o.Violations...)
	for what, n := range o.Counts {
		s.Counts[what] += n
	}
}

func (s *totals) read(t *testing.T, file string) {
	b, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(b, s)
	}
	if err != nil {
		t.Error(err)
	}
}

func (s *totals) write(t *testing.T, file string) {
	b, err := json.MarshalIndent(s, "", "  ")
	if err == nil {
		err = os.WriteFile(file, b, 0o644)
	}
	if err != nil {
		t.Error(err)
	}
}

// String puts the violations at the end, because a CI log may keep only the last lines.
func (s totals) String() string {
	kinds, line := 0, ""
	for _, what := range slices.Sorted(maps.Keys(s.Counts)) {
		if strings.HasPrefix(what, "fault ") {
			kinds++
		}
		line += fmt.Sprintf("\n  %8d %s", s.Counts[what], what)
	}
	for _, v := range s.Violations {
		line += fmt.Sprintf("\nseed %d: %s\nto repeat: %s", v.Seed, v.Violation, v.Again)
	}
	return fmt.Sprintf("%d seeds, %.2f cluster-hours, %d violations, %d kinds of faults%s",
		s.Seeds, s.ClusterHours, len(s.Violations), kinds, line)
}
