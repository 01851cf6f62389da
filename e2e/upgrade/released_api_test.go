//go:build long

package upgrade

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// harmless matches what apidiff reports although it breaks no program.
var harmless = regexp.MustCompile(strings.Join([]string{
	`^kvcore\.Format: value changed`,     // it counts the formats
	`^proto/\w+\.\w+Client\.\w+: added$`, // a service gets a method; only generated code implements its client

	`^- package github\.com/coordd/coordd: removed$`, // the root had only tests, so nobody could import it
}, "|"))

// TestReleasedGoAPI checks that programs for the importable packages of the last release still compile.
// docs/contributing/architecture.md lists these packages.
func TestReleasedGoAPI(t *testing.T) {
	t.Parallel()
	diff := exec.CommandContext(t.Context(), "go", "tool", "-modfile=.ci/tools/go.mod", "apidiff", "-m", "-incompatible",
		harness.Program(t, "bin/released/api"), "github.com/coordd/coordd")
	diff.Dir, diff.Env = "../..", append(os.Environ(), "GOFLAGS=-pgo=off "+os.Getenv("GOFLAGS")) // with a profile, a program's packages have other import paths
	changes, err := diff.Output()
	if err != nil {
		t.Fatalf("apidiff: %v", err)
	}
	for line := range strings.Lines(string(changes)) {
		change := shorten.Replace(strings.TrimSpace(line))
		if !isOfProgramOrSuite(change) && !harmless.MatchString(change) {
			t.Errorf("the Go API has changed since the last release: %s", change)
		}
	}
}

// shorten makes a line of apidiff begin with the directory of its package.
var shorten = strings.NewReplacer("- package github.com/coordd/coordd/", "", "- ./", "")

// isOfProgramOrSuite reports whether a change is in a part of the tree that has no promised package.
func isOfProgramOrSuite(change string) bool {
	dir := change[:strings.IndexAny(change+":", ".:")]
	top, _, _ := strings.Cut(dir, "/")
	return top == "cmd" || top == "e2e" && !slices.Contains([]string{"e2e/cluster", "e2e/must", "e2e/testenv"}, dir)
}
