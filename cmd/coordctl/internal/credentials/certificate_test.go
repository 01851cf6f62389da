package credentials

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/coordd/secret"
)

func TestWhichMachinesPreventACertificate(t *testing.T) {
	keyring, err := secret.Parse([]byte(secret.New() + "\n" + secret.New()))
	if err != nil {
		t.Fatal(err)
	}
	ours := keyring.Fingerprints()
	for _, c := range []struct {
		machine secrets.Machine
		want    string
	}{
		{secrets.Machine{Name: "current", Role: "member", Fingerprints: ours, AcceptsUserCertificates: true}, ""},
		{secrets.Machine{Name: "down", Role: "member", IsSilent: true}, ""},
		{secrets.Machine{Name: "stolen", Role: "observer", Fingerprints: ours[1:], AcceptsUserCertificates: true}, ""},
		{secrets.Machine{Name: "open", Role: "member"}, "no secret is in use yet on open"},
		{secrets.Machine{Name: "behind", Role: "member", Fingerprints: ours[1:], AcceptsUserCertificates: true}, "in use on behind"},
		{secrets.Machine{Name: "earlier", Role: "member", Fingerprints: ours}, "earlier would refuse"},
		{secrets.Machine{Name: "earlier", Role: "observer", Fingerprints: ours}, "earlier would refuse"},
	} {
		err := (&certifier{wanted: true, keyring: keyring}).checkMachines(&secrets.Report{Machines: []secrets.Machine{c.machine}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("the %s %s: %v, want %q", c.machine.Role, c.machine.Name, err, c.want)
		}
	}
}

func TestMembersThatLackAName(t *testing.T) {
	report := &secrets.Report{Machines: []secrets.Machine{
		{Name: "a", Role: "member", ClientNames: []string{"*.all.example", "store"}, CertifiedHosts: []string{"192.0.2.1", "*.all.example", "store"}},
		{Name: "b", Role: "member", ClientNames: []string{"*.all.example"}, CertifiedHosts: []string{"192.0.2.2", "*.all.example"}},
		{Name: "c", Role: "member", IsSilent: true, ClientURLs: []string{"https://192.0.2.3:2379"}},
		{Name: "o", Role: "observer", ClientNames: []string{"edge"}, CertifiedHosts: []string{"192.0.2.4", "edge"}},
	}}
	for host, want := range map[string][]string{
		"Store": {"b"}, "192.0.2.9": {"a", "b"}, "x.all.example": nil, "192.0.2.1": nil, "192.0.2.3": nil, "192.0.2.4": nil,
	} {
		if got := membersWithout(host, report.Machines); !slices.Equal(got, want) {
			t.Errorf("%s is missing on %q, want %q", host, got, want)
		}
	}
	if got := report.MissingNames(); len(got) != 1 || !strings.Contains(got[0], "lacks store on b.") {
		t.Errorf("secret status says %q", got)
	}
}
