package main

import (
	"strings"
	"testing"
)

func TestSurprisesInAFile(t *testing.T) {
	flags := newFlagSet()
	bindFlags(flags, &settings{})
	for text, want := range map[string]string{
		"name: 010":                                 "010 is read as 8",
		"name: 1.10":                                "1.10 is read as 1.1",
		"name: no":                                  "no is read as false",
		"max-txn-ops: 1.000":                        "can mean 1 or 1000",
		"auto-compaction-retention: 10.000":         "can mean 10 or 10000",
		"fleet-lock-groups: [web, 01]":              "01 is read as 1;",
		"peer-transport-security: {cert-file: 010}": "peer-transport-security.cert-file: 010",
		"name: a\n---\nmax-txn-ops: 5":              "from line 3 on are ignored",

		"---\nname: '010'\nenable-v2: no\nmax-txn-ops: 1e3\n---\n": "",
		"name: 10":  "",
		"name: a-1": "",
		"name:":     "",
		"":          "",
	} {
		warnings, err := surprisesIn(text, flags)
		if err != nil {
			warnings = append(warnings, err.Error())
		}
		if got := strings.Join(warnings, "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: the warnings are %q, want %q", text, got, want)
		}
	}
}
