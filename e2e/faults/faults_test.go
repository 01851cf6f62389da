//go:build long

package main

import (
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestMain also runs the test binary's workers.
func TestMain(m *testing.M) {
	workIfWorker()
	os.Exit(m.Run())
}

// options returns the options for a run in a test. It skips the test if the system does not allow
// network hosts.
func options(t *testing.T, seed uint64, members int) Options {
	t.Helper()
	testenv.Need(t, network.Lacking())
	bin := filepath.Dir(testenv.NeedBuilt(t, "bin/forgetfs"))
	dir, err := os.MkdirTemp("", "coordd-faults-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs and history: %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	return Options{Bin: bin, Dir: dir, Seed: seed, Members: members}
}

// testPace usually lets a fault last longer than an election.
var testPace = pace{300 * time.Millisecond, 2 * time.Second, 300 * time.Millisecond}

const pairsInTest = 4

var seedOfTest = flag.Uint64("seed", 1, "of TestFaults")

// oneOfEachKind returns steps with one random fault of every kind, in random order.
func oneOfEachKind(faults []Fault, random *rand.Rand, p pace) (steps []step) {
	byKind := map[string][]Fault{}
	var kinds []string
	for _, f := range faults {
		if byKind[f.Kind] == nil {
			kinds = append(kinds, f.Kind)
		}
		byKind[f.Kind] = append(byKind[f.Kind], f)
	}
	var chosen []Fault
	for _, kind := range kinds {
		chosen = append(chosen, byKind[kind][random.IntN(len(byKind[kind]))])
	}
	return each(chosen, random, p)
}

// TestFaults runs every kind of fault once on three members, then some pairs.
// make faults runs all faults on more clusters.
func TestFaults(t *testing.T) {
	t.Parallel()
	seed := *seedOfTest
	t.Logf("repeat: go test -tags long ./e2e/faults -run 'TestFaults$' -seed %d", seed)
	o := options(t, seed, 3)
	random := rand.New(rand.NewPCG(seed, 3))
	faults := faultsFor(o)
	steps := oneOfEachKind(faults, random, testPace)
	for range pairsInTest {
		steps = append(steps, drawn(faults, random, true, testPace))
	}
	survive(t, o, steps)
}

// TestFleet loses the machine of a voter permanently, wipes one, moves machines and copies them.
// Nobody helps the cluster. The listed machines return empty only in make faults, because that takes minutes.
func TestFleet(t *testing.T) {
	t.Parallel()
	o := options(t, 1, 3)
	o.Fleet, o.Spares = true, 1
	survive(t, o, each(fleetFaults(o), rand.New(rand.NewPCG(o.Seed, 3)), testPace))
}

// survive runs steps, and fails the test if a checker finds something or has checked nothing.
func survive(t *testing.T, o Options, steps []step) {
	run, err := play(t.Context(), o, slices.Values(steps), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range run.Results {
		if !v.Good() {
			t.Error(v)
		}
		if v.Checked == 0 {
			t.Errorf("the checker has checked nothing: %s", v.Checker)
		}
	}
	if run.Steps != len(steps) {
		t.Errorf("the run did %d of %d steps", run.Steps, len(steps))
	}
}

// TestLostWritesAreFound sets the stores of a quorum back to an earlier state, which loses
// acknowledged writes. More than one checker must find that.
func TestLostWritesAreFound(t *testing.T) {
	t.Parallel()
	o := options(t, 1, 3)
	rollBack := simple("roll back", func(l *Testbed) (string, func()) {
		_, restart := target{choose: (*Testbed).servers}.suffers((*server).kill)(l) // an observer ends if its cluster has another history
		for _, m := range l.first {
			old := m.DataDir + ".old"
			if _, err := os.Stat(old); err != nil {
				l.check(os.CopyFS(old, os.DirFS(m.DataDir))) // the first time
				continue
			}
			l.check(errors.Join(os.RemoveAll(m.DataDir), os.Rename(old, m.DataDir)))
		}
		return "", restart
	})
	s := step{faults: []Fault{rollBack}, calm: time.Second}
	run, err := play(t.Context(), o, slices.Values([]step{s, s}), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	if run.Good() {
		t.Fatal("no checker has found the lost writes")
	}
	for _, v := range run.Results {
		if v.Checker == serialChecker && len(v.Wrong) == 0 {
			t.Error("the checker of replies has not found the lost writes")
		}
		if v.Checker == keysModel.checker && len(v.Wrong) == 0 {
			t.Error("Porcupine has not found the lost writes")
		}
		if v.Checker == storesChecker && len(v.Wrong) == 0 {
			t.Error("the checker of stores has not found the lost writes")
		}
	}
}

func TestPlans(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for members, want := range map[int]int{1: 0, 3: 3, 5: 15} {
		splits := 0
		names := map[string]bool{}
		for _, f := range faultsFor(Options{Members: members}) {
			if f.Kind == "split" {
				splits++
			}
			if names[f.Name] {
				t.Errorf("%d members: two faults have the name %q", members, f.Name)
			}
			names[f.Name] = true
		}
		if splits != want {
			t.Errorf("%d members: %d faults split the cluster, want %d", members, splits, want)
		}
	}
	faults := faultsFor(Options{Members: 3})
	kinds := map[string]bool{}
	for _, s := range oneOfEachKind(faults, random, testPace) {
		if kinds[s.faults[0].Kind] {
			t.Errorf("oneOfEachKind returns the kind %s twice", s.faults[0].Kind)
		}
		kinds[s.faults[0].Kind] = true
	}
	for _, f := range faults {
		if !kinds[f.Kind] {
			t.Errorf("oneOfEachKind omits the kind %s", f.Kind)
		}
	}
	if got := len(each(faults, random, testPace)); got != len(faults) {
		t.Errorf("each returns %d of %d faults", got, len(faults))
	}
	for range 1000 {
		s := drawn(faults, random, true, testPace)
		if len(s.faults) == 1 && !s.faults[0].Alone || len(s.faults) == 2 && (s.faults[0].Alone || s.faults[1].Alone || s.faults[0].Kind == s.faults[1].Kind) {
			t.Fatalf("drawn returns an invalid pair: %v", s.faults)
		}
	}
	if s := drawn(faults[:1], random, true, testPace); len(s.faults) != 1 {
		t.Errorf("drawn returns %v for a pair of one fault", s.faults)
	}
}

func TestSidesAreApart(t *testing.T) {
	a, b, both := &network.Host{Name: "a"}, &network.Host{Name: "b"}, &network.Host{Name: "both"}
	rule := apart([]string{"a"}, []string{"b"})
	for _, c := range []struct {
		from, to *network.Host
		cut      bool
	}{{a, b, true}, {b, a, true}, {a, a, false}, {a, both, false}, {both, b, false}, {both, both, false}} {
		if got := rule(c.from, c.to).Cut; got != c.cut {
			t.Errorf("link from %s to %s: Cut = %t", c.from.Name, c.to.Name, got)
		}
	}
}

func TestRepeatCommand(t *testing.T) {
	c := Options{Seed: 7, Members: 5, Spares: 1, Duration: time.Minute, Only: regexp.MustCompile("^kill")}
	want := "go run ./e2e/faults -seed 7 -members 5 -duration 1m0s -each=false -change=false -disks=false -fleet=false -spares 1 -run '^kill'"
	if got := c.again(); got != want {
		t.Errorf("again() = %q, want %q", got, want)
	}
}

func TestLinksOfOneHost(t *testing.T) {
	n1, n2, user := &network.Host{Name: "n1"}, &network.Host{Name: "n2"}, &network.Host{Name: usersHost + "-1"}
	rule := links{out: cut, with: isUser}.rule("n1")
	for _, from := range []*network.Host{n1, n2, user} {
		for _, to := range []*network.Host{n1, n2, user} {
			if got := rule(from, to).Cut; got != (from == n1 && to == user) {
				t.Errorf("link from %s to %s: Cut = %t", from.Name, to.Name, got)
			}
		}
	}
}
