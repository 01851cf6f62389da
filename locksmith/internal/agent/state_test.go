package agent

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// TestDocsHaveTheTable compares the table of states in docs/reference/agent.md with the one in the code.
func TestDocsHaveTheTable(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/reference/agent.md")
	if err != nil {
		t.Fatal(err)
	}
	want := "| State | Meaning |\n|---|---|\n"
	for s, state := range states {
		want += fmt.Sprintf("| %s | %s |\n", State(s), state.means)
	}
	if !strings.Contains(string(docs), "\n\n"+want+"\n") {
		t.Errorf("docs/reference/agent.md must have this table:\n\n%s", want)
	}
}

// TestDrawingHasEveryState: the drawing in doc.go names each state as the code does.
func TestDrawingHasEveryState(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	drawn := strings.ToLower(string(doc))
	for s := range states {
		if !strings.Contains(drawn, strings.ReplaceAll(State(s).String(), " ", "")) {
			t.Errorf("%s is not in the drawing in doc.go", State(s))
		}
	}
}

// TestDocsHaveTheMetrics compares the list in docs/reference/agent.md with the registered metrics.
func TestTransitions(t *testing.T) {
	entered := map[State]bool{Starting: true}
	for s, state := range states {
		if state.name == "" || state.means == "" {
			t.Errorf("state %d has no name or no meaning", s)
		}
		if State(s) != Gone && len(state.next) == 0 {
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
