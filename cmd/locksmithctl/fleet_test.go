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
	for text, want := range map[string]string{
		"- {id: a, rack: 1}":             `line 1: "rack": there is no such field; valid are id,`,
		"- {id: a, id: b}":               "already defined",
		"- {id: [a]}":                    `line 1: "id": expected one value`,
		"- {id: a}\n- {id: b, stage: x}": `line 2: "stage": "x" is not a whole number`,
		"- &a {id: a}\n- {<<: *a}":       `line 2: machine "a" occurs twice`,
		"id: a":                          "it lists no machines",
		"- a":                            "line 1: this is no machine",
		"- {[a]: b}":                     "line 1: this is no machine",
		"- id:\u00a0a":                   "line 1: character 6 is a no-break space",
		"[":                              "line 1: did not find",
	} {
		if _, err := parseFleet(strings.NewReader(text), "web"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseFleet(%s): error %v, want %q", text, err, want)
		}
	}
}

func FuzzParseFleet(f *testing.F) {
	f.Add("- &a {id: a, zone: x}\n- {<<: *a, id: b, stage: 1}\n")
	f.Fuzz(func(t *testing.T, text string) {
		machines, _ := parseFleet(strings.NewReader(text), "web") // after an error there are none
		for _, m := range machines {
			if err := m.Check(); err != nil {
				t.Error(err)
			}
		}
	})
}
