package main

import (
	"strings"
	"testing"
)

func TestLeaderSwitchesLast(t *testing.T) {
	report := secretReport{leader: 2, withoutTLS: []plainMember{{id: 1, name: "a"}, {id: 2, name: "b"}, {id: 3, name: "c"}}}
	var names []string
	for _, m := range report.switchOrder() {
		names = append(names, m.name)
	}
	if got := strings.Join(names, " "); got != "a c b" {
		t.Errorf("the order is %s, want a c b", got)
	}
}

func TestMachinesThatTellPlainURLsAreNamed(t *testing.T) {
	moving := machineSecrets{Name: "moving", Fingerprints: []string{"f"}, AllowPlain: true, certifiedHosts: []string{"localhost"}}
	earlier := machineSecrets{Name: "earlier", Fingerprints: []string{"f"}, AllowPlain: true}
	open, silent := machineSecrets{Name: "open"}, machineSecrets{Name: "silent", isSilent: true}
	for _, c := range []struct {
		machines []machineSecrets
		want     string
	}{
		{[]machineSecrets{open}, ""},
		{[]machineSecrets{moving, silent}, ""},
		{[]machineSecrets{moving, open}, "restart open with"},
		{[]machineSecrets{moving, earlier}, "upgrade coordd on earlier before"},
	} {
		report := secretReport{Machines: c.machines}
		if got := report.discoveryWarning(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v: %q, want %q", c.machines, got, c.want)
		}
	}
}
