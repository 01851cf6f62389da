// Command mutants puts known defects into the code, one at a time, and runs the test that must find each. If a test
// passes with its defect, the defect survives: the test proves nothing. The source files stay unchanged, because go
// builds with an overlay.
//
//	go run ./e2e/mutants -list
//	go run ./e2e/mutants -run '^locks/D8'
//
// There is one mutant for each kind of defect, some from etcd's history. Add one only for a new kind. If a line that a
// mutant replaces has changed, the stage mutants of .ci/run fails: update the mutant. This finds such mutants in seconds:
//
//	go test -tags mutants -run TestEveryMutantFits ./e2e/mutants
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

func main() {
	only := regexp.MustCompile("")
	flag.TextVar(only, "run", only, "only mutants whose names match this regular expression")
	list := flag.Bool("list", false, "list the mutants and try none")
	file := flag.String("json", "", "write the results to this file, for other programs")
	flag.Parse()
	chosen := slices.DeleteFunc(all(), func(m mutant) bool { return !only.MatchString(m.Name) })
	if *list {
		for _, m := range chosen {
			fmt.Printf("%-40s %s\n%-40s %s in %s (%s)\n", m.Name, m.What, "", m.Function, m.Package, m.Kind)
		}
		return
	}
	experiment.Main(func(t *experiment.T) {
		results := hunter{root: ".", timeout: 20 * time.Second}.hunt(t, os.Stdout, chosen)
		if *file != "" {
			t.Check(os.WriteFile(*file, must.Get(json.MarshalIndent(results, "", "  ")), 0o644))
		}
		t.Check(summarize(os.Stdout, results))
	})
}

// all returns all mutants.
func all() []mutant { return slices.Concat(locks, reboots, stores, rafts, joins) }
