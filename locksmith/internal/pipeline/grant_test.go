package pipeline

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestOnlyPipelineGrants looks for the calls of package slots that take a slot, or use one again.
func TestOnlyPipelineGrants(t *testing.T) {
	grant := regexp.MustCompile(`\.(Acquire\(\w+, [^\d]|(AcquireAs|AcquireInTurn|FailWithoutSlot|Redo)\()|[sS]lot(\(\))?\.Regain\(`)
	var callers []string
	for _, pattern := range []string{"../*/*.go", "../*/*/*.go", "../../*/*.go", "../../operator/*/*.go", "../../../cmd/locksmith*/*.go"} {
		files, err := filepath.Glob(pattern)
		testenv.Must(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			testenv.Must(t, err)
			isExempt := strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, "../../slots/")
			if !isExempt && grant.Match(source) {
				callers = append(callers, file)
			}
		}
	}
	if want := []string{"../pipeline/grant.go"}; !slices.Equal(callers, want) {
		t.Errorf("%q take slots, want only %q", callers, want)
	}
}
