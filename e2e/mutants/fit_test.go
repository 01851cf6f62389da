//go:build mutants

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEveryMutantFits checks that the code contains the texts that the mutants replace, and their tests.
func TestEveryMutantFits(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, m := range all() {
		if seen[m.Name] {
			t.Errorf("two mutants have the name %s", m.Name)
		}
		seen[m.Name] = true
		if _, err := m.mutated(root); err != nil {
			t.Errorf("%s: %v\nThe code has changed: change the mutant so that it puts the same defect into the new code.", m.Name, err)
		}
		if !strings.Contains(testsOf(t, filepath.Join(root, m.Package)), "func "+m.Function+"(t ") {
			t.Errorf("%s: the test %s does not exist in %s", m.Name, m.Function, m.Package)
		}
	}
}

// testsOf returns the source of a package's tests.
func testsOf(t *testing.T, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}
