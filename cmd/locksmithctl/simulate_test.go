package main

import (
	"fmt"
	"strings"
	"testing"
)

// TestParseFleet checks names of racks that YAML could read as a number or a
// boolean.
func TestParseFleet(t *testing.T) {
	machines, err := parseFleet(strings.NewReader("- {id: 010, zone: 1.10, stage: 1}\n- {id: no, zone: 1.1, hostname: 1e3, priority: 2}\n- {\"id\": \"c\", \"zone\": \"0x1\"}\n"), "web")
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, m := range machines {
		got += fmt.Sprintf("%s %s %s %d %d|", m.ID, m.Zone, m.Hostname, m.Stage, m.Priority)
	}
	if want := "010 1.10  1 0|no 1.1 1e3 0 2|c 0x1  0 0|"; got != want {
		t.Errorf("the fleet is %s, want %s", got, want)
	}
	for text, want := range map[string]string{"- {id: a, rack: 1}": "rack", "- {id: a, id: b}": "already defined", "- {id: [a]}": "line 1: cannot unmarshal !!seq", "id: a": "", "- {id: a, stage: x}": "line 1: cannot unmarshal !!str `x`", "[": ""} {
		if _, err := parseFleet(strings.NewReader(text), "web"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseFleet(%s): error %v, want %q", text, err, want)
		}
	}
}
