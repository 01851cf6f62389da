package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// mutant is a known defect with the test that must find it.
type mutant struct {
	Name string `json:"name"` // <group>/<defect>
	What string `json:"what"`
	test
	edits []edit // put the defect into the code, one after the other
}

func mutate(name, what string, t test, edits ...edit) mutant { return mutant{name, what, t, edits} }

// test is a test function of a package.
type test struct {
	Kind     string `json:"kind"`
	Package  string `json:"package"`
	Function string `json:"test"`
}

// The kinds of tests. Unit tests look for one defect. The others look for all kinds of defects in random runs, with
// fixed seeds.
const (
	simTest   = "sim"   // a whole cluster on a virtual clock, network and disk
	modelTest = "model" // compares with a naive model or a second instance
	crashTest = "crash" // crashes, lost and damaged bytes
	// Programs that use recipes, on a virtual clock, with degraded members. A seed does not repeat exactly.
	seededTest = "seeded"
	unitTest   = "unit"
)

// edit replaces a text that occurs exactly once in a file of the module.
type edit struct{ file, old, new string }

// mutated returns the changed files by their paths in the module.
func (m mutant) mutated(root string) (map[string]string, error) {
	files := map[string]string{}
	for _, e := range m.edits {
		text, ok := files[e.file]
		if !ok {
			read, err := os.ReadFile(filepath.Join(root, e.file))
			if err != nil {
				return nil, err
			}
			text = string(read)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return nil, fmt.Errorf("%s contains this text %d times, not once:\n%s", e.file, n, e.old)
		}
		files[e.file] = strings.Replace(text, e.old, e.new, 1)
	}
	return files, nil
}
