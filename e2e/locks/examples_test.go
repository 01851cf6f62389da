//go:build long

package locks

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// blocks returns the code of a language in a text.
func blocks(text, language string) string {
	var code strings.Builder
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		code.WriteString(m[1])
	}
	return code.String()
}

// run runs a program in a new directory with this standard input, and returns its output.
func run(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(harness.Context(t), program, args...)
	cmd.Stdin, cmd.Dir, cmd.WaitDelay = strings.NewReader(input), t.TempDir(), time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return string(out)
}

// answersIn matches the responses that a script shows in comments.
var answersIn = regexp.MustCompile(`   # (\{.*\}|".*)\n`)

// runScript runs a shell script of a page. Its output must contain the responses that the script shows, in this
// order.
func runScript(t *testing.T, script string, answers int) {
	t.Helper()
	out := run(t, script, "bash", "-eu")
	rest := strings.ReplaceAll(strings.ReplaceAll(out, " ", ""), "\n", "")
	want := answersIn.FindAllStringSubmatch(script, -1)
	if len(want) < answers {
		t.Fatalf("the script shows %d answers, want at least %d", len(want), answers)
	}
	for _, answer := range want {
		_, after, ok := strings.Cut(rest, answer[1])
		if !ok {
			t.Fatalf("the page shows the answer %s, but the script printed:\n%s", answer[1], out)
		}
		rest = after
	}
}

// TestCoordV1Examples runs the examples of proto/coordv1/README.md on a new member.
func TestCoordV1Examples(t *testing.T) {
	t.Parallel()
	text := harness.ReadFile(t, "../../proto/coordv1/README.md")
	address := strings.TrimPrefix(harness.StartSpec(t, cluster.Spec{Plain: true}).Members[0].ClientURL, "http://")
	runScript(t, strings.ReplaceAll(blocks(string(text), "sh"), "127.0.0.1:2379", address), 17)
}
