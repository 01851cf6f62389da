// Command faults runs clusters of real processes on separate network hosts, injects faults of processes,
// networks and disks, and checks every reply that the users got. The users read and write keys, hold leases,
// watch, and use all kinds of locks, under which they increment counters that check fencing tokens. Most checkers
// compare replies with the store's history. Porcupine checks keys, locks and counters without it. There a write without
// a response may take effect later, or never. A violation names an HTML file that shows the operations, and a search that
// times out is UNDECIDED and fails the run.
//
//	faults -seed 7 -duration 60s -members 3
//
// runs one cluster. The seed determines which faults occur, on which members and for how long, one or two at a
// time. If a checker finds a problem, the command exits with 1, keeps the logs, and prints where they are and
// how to repeat the run. It needs root for network namespaces.
//
//	faults -run 'kill|isolate' -change
//	faults -fleet
//
// select faults, change the members meanwhile, or lose, move and copy machines of a cluster that keeps its voters. With -disks, members
// also lose their power. A seed repeats the faults, not their exact timing. Clocks differ only in the simulation.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/must"
)

// Options configure a run.
type Options struct {
	Bin      string // directory of the executables coordd and forgetfs
	Dir      string // for data and logs
	Seed     uint64
	Members  int
	Change   bool           // add and remove members continuously
	Fleet    bool           // the members and spare machines run with --join, and the cluster keeps its voters
	Spares   int            // machines of a fleet that are not listed
	Disks    bool           // members have disks that fail and lose power
	Each     bool           // every fault once, instead of random ones
	Duration time.Duration  // with random faults
	Only     *regexp.Regexp // names of faults
}

func main() {
	workIfWorker()
	o := Options{Bin: "bin", Only: regexp.MustCompile("")}
	flag.TextVar(o.Only, "run", o.Only, "only faults whose names match this regular expression")
	flag.Uint64Var(&o.Seed, "seed", 0, "seed of the first run; 0: random")
	flag.DurationVar(&o.Duration, "duration", time.Minute, "duration of a run")
	flag.IntVar(&o.Members, "members", 3, "members of the cluster")
	flag.BoolVar(&o.Change, "change", false, "add and remove members continuously")
	flag.BoolVar(&o.Fleet, "fleet", false, "the cluster keeps its voters; machines are lost permanently, move and are copied")
	flag.IntVar(&o.Spares, "spares", 1, "spare machines of a fleet; with as many as members, all listed machines are lost")
	flag.BoolVar(&o.Disks, "disks", false, "members have disks that fail and lose power; needs bin/forgetfs")
	flag.BoolVar(&o.Each, "each", false, "every fault once, instead of random ones")
	matrix := flag.Bool("matrix", false, "every fault once, and then random ones, on clusters of 1, 3 and 5 members; then a fleet")
	hours := flag.Float64("hours", 0, "runs with rising seeds for this many hours")
	flag.Parse()
	if o.Fleet && (o.Change || o.Disks || o.Members < 3 || o.Spares < 1) {
		fmt.Fprintln(os.Stderr, "-fleet needs three or more members, a spare, and neither -change nor -disks")
		os.Exit(2)
	}
	if o.Seed == 0 {
		o.Seed = rand.Uint64N(1 << 32)
	}
	runs := slices.Values([]Options{o})
	if *matrix {
		runs = o.matrix
	} else if *hours > 0 {
		runs = o.drawn(time.Duration(*hours * float64(time.Hour)))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(disks.Isolated(func() int {
		if err := experiment.Run(ctx, func(t *experiment.T) { runAll(t, runs) }); err != nil {
			fmt.Println(err)
			return 1
		}
		return 0
	}))
}

// runAll executes runs, each in a new directory, until one finds a problem. Only that directory remains.
func runAll(t *experiment.T, runs iter.Seq[Options]) {
	t.Check(network.Lacking())
	var total Run
	for o := range runs {
		o.Dir = must.Get(os.MkdirTemp("", "coordd-faults-"))
		fmt.Println(o.again())
		chronicle := must.Get(os.Create(filepath.Join(o.Dir, "chronicle")))
		run, err := play(t, o, o.steps(), io.MultiWriter(os.Stdout, chronicle))
		t.Check(chronicle.Close())
		if err == nil && !run.Good() {
			err = errors.New("a checker has found a problem, or could not decide")
		}
		if err != nil {
			t.Fatalf("%w\nlogs and history: %s\nrepeat: %s", err, o.Dir, o.again())
		}
		t.Check(os.RemoveAll(o.Dir))
		total.Steps, total.Answered = total.Steps+run.Steps, total.Answered+run.Answered
	}
	fmt.Printf("%d steps of faults, %d requests answered, no violation\n", total.Steps, total.Answered)
}

// matrix yields the runs of -matrix. Only some change the members.
func (o Options) matrix(yield func(Options) bool) {
	for _, o.Members = range []int{1, 3, 5} {
		for _, o.Each = range []bool{true, false} {
			o.Change, o.Disks = !o.Each && o.Members > 1, o.Members < 5
			if !yield(o) {
				return
			}
			o.Seed++
		}
	}
	o.Members, o.Spares, o.Each, o.Fleet, o.Change = 3, 3, true, true, false
	yield(o)
}

// drawn returns random runs with rising seeds, for some time.
func (o Options) drawn(length time.Duration) iter.Seq[Options] {
	return func(yield func(Options) bool) {
		for end := time.Now().Add(length); time.Now().Before(end); o.Seed++ {
			random := rand.New(rand.NewPCG(o.Seed, 2))
			o.Members = []int{1, 3, 3, 3, 5}[random.IntN(5)]
			o.Change = o.Members > 1 && random.IntN(3) == 0
			o.Disks = random.IntN(2) == 0
			o.Fleet = o.Members > 1 && !o.Change && !o.Disks && random.IntN(2) == 0
			if !yield(o) {
				return
			}
		}
	}
}

// again returns the command line that repeats the run.
func (o Options) again() string {
	return fmt.Sprintf("go run ./e2e/faults -seed %d -members %d -duration %v -each=%t -change=%t -disks=%t -fleet=%t -spares %d -run '%s'",
		o.Seed, o.Members, o.Duration, o.Each, o.Change, o.Disks, o.Fleet, o.Spares, o.Only)
}
