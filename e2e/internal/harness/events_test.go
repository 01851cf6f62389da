package harness

import (
	"testing"
)

func TestCheckersReport(t *testing.T) {
	history := []event{{false, "a", "1", 2}, {false, "b", "1", 3}, {true, "a", "", 4}}
	if err := checkWatch(history, history); err != nil {
		t.Errorf("checkWatch reports a correct watch: %v", err)
	}
	if err := checkAcks(history, history[:2]); err != nil {
		t.Errorf("checkAcks reports correct acknowledgements: %v", err)
	}
	for name, seen := range map[string][]event{
		"lost event":     {history[0], history[2]},
		"lost last":      history[:2],
		"repeated event": {history[0], history[1], history[1], history[2]},
		"wrong order":    {history[1], history[0], history[2]},
		"other value":    {{false, "a", "2", 2}, history[1], history[2]},
	} {
		if checkWatch(history, seen) == nil {
			t.Errorf("checkWatch does not report: %s", name)
		}
	}
	for name, a := range map[string]event{
		"lost write":     {false, "c", "1", 5},
		"other revision": {false, "a", "1", 3},
		"other value":    {false, "a", "2", 2},
	} {
		if checkAcks(history, []event{a}) == nil {
			t.Errorf("checkAcks does not report: %s", name)
		}
	}
}
