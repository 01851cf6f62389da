package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/testenv"
)

// module contains the files of a small module.
var module = map[string]string{
	"go.mod": "module small\n\ngo 1.26\n",
	"sum.go": `package small

func Sum(a, b int) int { return a + b }

func Twice(a int) int {
	for range 1 {
		a += a
	}
	return a
}
`,
	"sum_test.go": `package small

import (
	"testing"
)

func TestSum(t *testing.T) {
	if Sum(1, 2) != 3 {
		t.Error("1 + 2")
	}
}

func TestTwice(t *testing.T) {
	if Twice(2) != 4 {
		t.Error("2 + 2")
	}
}

func TestWrong(t *testing.T) { t.Error("always") }

func TestSkipped(t *testing.T) { t.Skip() }
`,
}

func writeModule(t *testing.T) (root string) {
	t.Helper()
	root = t.TempDir()
	for name, text := range module {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func sum(function, before, after string) mutant {
	return mutate("small", "", test{unitTest, ".", function}, edit{"sum.go", before, after})
}

func TestHunt(t *testing.T) {
	testenv.Slow(t)
	root := writeModule(t)
	t.Cleanup(func() {
		if now, err := os.ReadFile(filepath.Join(root, "sum.go")); err != nil || string(now) != module["sum.go"] {
			t.Errorf("hunt has changed the source file: %v", err)
		}
	})
	for _, c := range []struct {
		what   string
		mutant mutant
		want   string // part of the output
		err    string // part of the error; "": no error
	}{
		{"a defect that is found", sum("TestSum", "a + b", "a - b"), "1/1", ""},
		{"an endless loop", sum("TestTwice", "range 1", ""), "killed (hung)", ""},
		{"a panic", sum("TestSum", "return a + b", "panic(a)"), "1/1", ""},
		{"no defect", sum("TestSum", "a + b", "b + a"), "SURVIVED", "go run ./e2e/mutants -run '^small$'"},
		{"a defect that the test does not look for", sum("TestTwice", "a + b", "a - b"), "SURVIVED", "1 survived"},
		{"a syntax error", sum("TestSum", "a + b", "a +"), "ERROR", "syntax error"},
		{"a missing text", sum("TestSum", "a * b", "a - b"), "ERROR", "this text 0 times"},
		{"an ambiguous text", sum("TestSum", "int", "uint"), "ERROR", "this text 4 times"},
		{"a missing test", sum("TestMissing", "a + b", "a - b"), "", "no tests to run"},
		{"a skipped test", sum("TestSkipped", "a + b", "a - b"), "", "did not run"},
		{"a test that always fails", sum("TestWrong", "a + b", "a - b"), "", "fails without a mutant"},
	} {
		t.Run(c.what, func(t *testing.T) {
			t.Parallel()
			var out strings.Builder
			h := hunter{root: root, timeout: time.Minute}
			if c.want == "killed (hung)" {
				h.timeout = time.Second
			}
			err := experiment.Run(t.Context(), func(t *experiment.T) {
				if err := summarize(&out, h.hunt(t, &out, []mutant{c.mutant})); err != nil {
					t.Fatalf("%w\n%s", err, out.String())
				}
			})
			if !strings.Contains(out.String(), c.want) {
				t.Errorf("hunt printed %q, want %q", out.String(), c.want)
			}
			if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("the error is %v, want %q", err, c.err)
			}
		})
	}
}

// TestEditsOfOneFile checks that a later edit sees the result of an earlier one, and that other files are not replaced.
func TestEditsOfOneFile(t *testing.T) {
	m := mutant{edits: []edit{{"sum.go", "a + b", "a - b"}, {"sum.go", "a - b", "b - a"}}}
	files, err := m.mutated(writeModule(t))
	if err != nil {
		t.Fatal(err)
	}
	if len(files) != 1 || !strings.Contains(files["sum.go"], "return b - a") {
		t.Errorf("mutated returns the files %v", files)
	}
}

func TestHuntNeedsMutants(t *testing.T) {
	if experiment.Run(t.Context(), func(t *experiment.T) { hunter{}.hunt(t, nil, nil) }) == nil {
		t.Error("a hunt without mutants succeeds")
	}
}

// TestHuntInterrupted checks that an interrupted test counts neither as killed nor as survived.
func TestHuntInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	h := hunter{root: writeModule(t), timeout: time.Minute}
	if err := experiment.Run(ctx, func(t *experiment.T) { h.hunt(t, &out, []mutant{sum("TestSum", "a + b", "a - b")}) }); err == nil || out.Len() > 0 {
		t.Errorf("an interrupted hunt printed %q, error %v", out.String(), err)
	}
}

func TestSummary(t *testing.T) {
	results := []result{{Outcome: killed, Seconds: 9}, {Outcome: killed, Seconds: 1}, {Outcome: hung, Seconds: 3}}
	if err := summarize(io.Discard, results); err != nil {
		t.Errorf("all were killed: %v", err)
	}
	var out strings.Builder
	err := summarize(&out, append(results, result{Outcome: survived, Seconds: 3600}, result{Outcome: notTried}))
	if err == nil || !strings.Contains(err.Error(), "2 survived or could not be tried") {
		t.Errorf("the error is %v", err)
	}
	if want := "3/5 killed (60.0 %), after a median of 3.00 s and at most 9.00 s"; !strings.Contains(out.String(), want) {
		t.Errorf("the summary is %q, want %q", &out, want)
	}
}

// TestFirstFailureIsTimed checks that the duration ends at the first failure, also of a subtest.
func TestFirstFailureIsTimed(t *testing.T) {
	const events = `{"Time":"2026-01-01T00:00:01Z","Action":"run","Test":"TestA"}
{"Time":"2026-01-01T00:00:02Z","Action":"run","Test":"TestA/x"}
{"Time":"2026-01-01T00:00:03Z","Action":"output","Test":"TestA/x","Output":"more"}
{"Time":"2026-01-01T00:00:04Z","Action":"fail","Test":"TestA/x"}
{"Time":"2026-01-01T00:00:09Z","Action":"fail","Test":"TestA"}
{"Time":"2026-01-01T00:00:09Z","Action":"fail"}`
	r := result{mutant: sum("TestA", "", "")}
	if ran := r.read([]byte(events)); !ran || r.Seconds != 3 || r.output != "more" {
		t.Errorf("read gives %+v, ran: %t", r, ran)
	}
}
