// Command mutants puts known defects into the code, one at a time, and runs the test that must find each. If a test
// passes with its defect, the defect survives: the test proves nothing. The source files stay unchanged, because go
// builds with an overlay.
//
//	go run ./e2e/mutants -list
//	go run ./e2e/mutants -run '^locks/D8'
//
// There is one mutant for each kind of defect, some from etcd's history. Add one only for a new kind. If you change a line
// that a mutant replaces, go test ./e2e/mutants fails: update the mutant.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"time"
)

func main() {
	pattern := flag.String("run", "", "only mutants whose names match this regular expression")
	list := flag.Bool("list", false, "list the mutants and try none")
	h := hunter{root: "."}
	flag.DurationVar(&h.timeout, "timeout", 20*time.Second, "a test that hangs for this long has failed")
	flag.IntVar(&h.atOnce, "j", 2, "number of mutants that are tried at a time")
	file := flag.String("json", "", "write the result to this file, for other programs")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, *pattern, *list, *file, h); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, pattern string, list bool, file string, h hunter) error {
	chosen, err := choose(pattern)
	if err != nil {
		return err
	}
	if list {
		for _, m := range chosen {
			fmt.Printf("%-40s %s\n%-40s %s in %s (%s)\n", m.Name, m.What, "", m.Function, m.Package, m.Kind)
		}
		return nil
	}
	trials, err := h.hunt(ctx, os.Stdout, chosen)
	if err != nil {
		return err
	}
	r := reportOf(trials)
	r.print(os.Stdout)
	if file != "" {
		if err := r.write(file); err != nil {
			return err
		}
	}
	return r.verdict()
}

// all returns all mutants.
func all() []mutant { return slices.Concat(locks, reboots, stores, rafts) }

// choose returns the mutants whose names match.
func choose(expr string) ([]mutant, error) {
	re, err := regexp.Compile(expr)
	if err != nil {
		return nil, err
	}
	chosen := slices.DeleteFunc(all(), func(m mutant) bool { return !re.MatchString(m.Name) })
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no mutant's name matches %q", expr)
	}
	return chosen, nil
}
