package agent

import (
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// TestDocsHaveTheTable compares the table of states in docs/reference/agent.md with the one in the code.
func TestDocsHaveTheTable(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/reference/agent.md")
	if err != nil {
		t.Fatal(err)
	}
	want := "| State | Meaning |\n|---|---|\n"
	for _, s := range publishedStates() {
		want += fmt.Sprintf("| %s | %s |\n", s, meaning(t, s))
	}
	if !strings.Contains(string(docs), "\n\n"+want+"\n") {
		t.Errorf("docs/reference/agent.md must have this table:\n\n%s", want)
	}
}

// meaning returns what the comment of a state's constant says, or "".
func meaning(t *testing.T, s State) string {
	source, err := os.ReadFile("state.go")
	testenv.Must(t, err)
	if found := regexp.MustCompile(`\t// ` + identifier(s) + `: (.*)\.\n`).FindSubmatch(source); found != nil {
		return string(found[1])
	}
	return ""
}

// identifier returns the name of a state's constant.
func identifier(s State) (name string) {
	for word := range strings.FieldsSeq(s.String()) {
		name += strings.ToUpper(word[:1]) + word[1:]
	}
	return name
}

// The agent takes only the transitions of the table, so the package comment is true if it equals the table.
func TestPackageCommentHasTheTransitions(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	want := "//\n"
	for s := range State(len(states)) {
		from := identifier(s)
		if s.published() != s {
			from = "  " + from
		}
		var to []string
		for _, next := range states[s].next {
			to = append(to, identifier(next))
		}
		want += fmt.Sprintf("//\t%-17s ──► %s\n", from, strings.Join(to, ", "))
	}
	if !strings.Contains(string(doc), want+"//\n") {
		t.Errorf("doc.go must have these transitions:\n%s", want)
	}
}

func TestTransitions(t *testing.T) {
	entered := map[State]bool{Starting: true}
	for s, state := range states {
		if state.name == "" || meaning(t, State(s)) == "" {
			t.Errorf("state %d has no name or no meaning", s)
		}
		if len(state.next) == 0 {
			t.Errorf("%s has no next state", State(s))
		}
		for _, next := range state.next {
			entered[next] = true
		}
	}
	for s := range states {
		if !entered[State(s)] {
			t.Errorf("no transition leads to %s", State(s))
		}
	}
	a := &Agent{Config: Config{Setup: setup.Setup{Log: slog.New(slog.DiscardHandler)}, Metrics: NewMetrics(prometheus.NewRegistry(), nil)}}
	defer func() {
		if recover() == nil {
			t.Error("the agent changed from starting to gone, which the table forbids")
		}
	}()
	a.transition(Gone, noon)
}
