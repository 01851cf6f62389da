package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
)

func TestWhichMachinesPreventACertificate(t *testing.T) {
	keyring, err := secret.Parse([]byte(secret.New() + "\n" + secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	ours := keyring.Fingerprints()
	for _, c := range []struct {
		machine machineSecrets
		want    string
	}{
		{machineSecrets{Name: "current", Role: "member", Fingerprints: ours, acceptsUserCertificates: true}, ""},
		{machineSecrets{Name: "down", Role: "member", isSilent: true}, ""},
		{machineSecrets{Name: "stolen", Role: "observer", Fingerprints: ours[1:], acceptsUserCertificates: true}, ""},
		{machineSecrets{Name: "open", Role: "member"}, "no secret is in use yet on open"},
		{machineSecrets{Name: "behind", Role: "member", Fingerprints: ours[1:], acceptsUserCertificates: true}, "in use on behind"},
		{machineSecrets{Name: "earlier", Role: "member", Fingerprints: ours}, "earlier would refuse"},
		{machineSecrets{Name: "earlier", Role: "observer", Fingerprints: ours}, "earlier would refuse"},
	} {
		err := (&certifier{wanted: true, keyring: keyring}).checkMachines(&secretReport{Machines: []machineSecrets{c.machine}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("the %s %s: %v, want %q", c.machine.Role, c.machine.Name, err, c.want)
		}
	}
}

func TestMembersThatLackAName(t *testing.T) {
	report := &secretReport{Machines: []machineSecrets{
		{Name: "a", Role: "member", ClientNames: []string{"*.all.example", "store"}, certifiedHosts: []string{"192.0.2.1", "*.all.example", "store"}},
		{Name: "b", Role: "member", ClientNames: []string{"*.all.example"}, certifiedHosts: []string{"192.0.2.2", "*.all.example"}},
		{Name: "c", Role: "member", isSilent: true, clientURLs: []string{"https://192.0.2.3:2379"}},
		{Name: "o", Role: "observer", ClientNames: []string{"edge"}, certifiedHosts: []string{"192.0.2.4", "edge"}},
	}}
	for host, want := range map[string][]string{
		"Store": {"b"}, "192.0.2.9": {"a", "b"}, "x.all.example": nil, "192.0.2.1": nil, "192.0.2.3": nil, "192.0.2.4": nil,
	} {
		if got := membersWithout(host, report.Machines); !slices.Equal(got, want) {
			t.Errorf("%s is missing on %q, want %q", host, got, want)
		}
	}
	if got := report.missingNames(); len(got) != 1 || !strings.Contains(got[0], "lacks store on b.") {
		t.Errorf("secret status says %q", got)
	}
}
