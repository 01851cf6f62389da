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
	`old is comparable, new is not`,      // a struct of options gets a func field; programs do not compare options
	`^kvcore\.Format: value changed`,     // it counts the formats
	`^proto/\w+\.\w+Client\.\w+: added$`, // a service gets a method; only generated code implements its client
}, "|"))

// unpromised matches the changes of what the last release let others import without promising it. An entry that matches
// nothing must go, so the next release leaves none.
var unpromised = []*regexp.Regexp{
	regexp.MustCompile(`^coordd/(backup|clientconn|console|damage|datadir|disk|etcdlog|firststart|grpcserver|httpapi|hugepages|keysv2|` +
		`member|membertest|peer|raftnode|replica|restore|retry|routes|rpc|seats|sim|snap|storage|tlsconfig|token|upkeep|wal)(/\w+)?: removed$`),
	regexp.MustCompile(`^locksmith/(agent|bus|command|config|host|plan|restart|webapi)(/\w+)?: removed$`),
	regexp.MustCompile(`^coordd\.Config\.(OpenRebootLock|RebootSlots): changed from .*/coordd/(keysv2|upkeep)\.`), // coordd has aliases for these types
	regexp.MustCompile(`^e2e/cluster\.`),
}

// TestReleasedGoAPI checks that programs for the importable packages of the last release still compile.
// docs/ARCHITECTURE.md lists these packages.
func TestReleasedGoAPI(t *testing.T) {
	t.Parallel()
	diff := exec.CommandContext(t.Context(), "go", "tool", "-modfile=.ci/tools/go.mod", "apidiff", "-m", "-incompatible",
		harness.Program(t, "bin/released/api"), "github.com/coordd/coordd")
	diff.Dir, diff.Env = "../..", append(os.Environ(), "GOFLAGS=-pgo=off") // with a profile, a program's packages have other import paths
	changes, err := diff.Output()
	if err != nil {
		t.Fatalf("apidiff: %v", err)
	}
	used := make([]bool, len(unpromised))
	for line := range strings.Lines(string(changes)) {
		change := shorten.Replace(strings.TrimSpace(line))
		if isOfProgramOrSuite(change) || harmless.MatchString(change) {
			continue
		}
		i := slices.IndexFunc(unpromised, func(r *regexp.Regexp) bool { return r.MatchString(change) })
		if i < 0 {
			t.Errorf("the Go API has changed since the last release: %s", change)
			continue
		}
		used[i] = true
	}
	for i, r := range unpromised {
		if !used[i] {
			t.Errorf("no change matches %s: remove it from unpromised", r)
		}
	}
}

// shorten makes a line of apidiff begin with the directory of its package.
var shorten = strings.NewReplacer("- package github.com/coordd/coordd/", "", "- ./", "")

// isOfProgramOrSuite reports whether a change is in a part of the tree that has no promised package.
func isOfProgramOrSuite(change string) bool {
	dir := change[:strings.IndexAny(change+":", ".:")]
	top, _, _ := strings.Cut(dir, "/")
	return top == "cmd" || top == "e2e" && dir != "e2e/cluster" && dir != "e2e/testenv"
}
