package report_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// claimsOf reads claims of the form "MEMBER SOURCE ID [HOSTNAME]".
func claimsOf(texts ...string) (claims []slots.MemberClaim) {
	for _, text := range texts {
		words := append(strings.Fields(text), "", "")
		claims = append(claims, slots.MemberClaim{
			MemberID: words[0], IsLearner: words[0] == "learner", Source: slots.ClaimSource(words[1]), Machine: words[2], Hostname: words[3],
		})
	}
	return claims
}

func TestClaimsWithoutAgent(t *testing.T) {
	fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"db":    {Agents: []slots.Status{{ID: "new", Hostname: "db-1"}}, Machines: []slots.Machine{{ID: "new"}, {ID: "listed"}}},
		"metal": {Holders: []slots.Record{{Request: slots.Request{ID: "locked", Hostname: "metal-1"}}}},
	}}
	for name, c := range map[string]struct{ claims, want []string }{
		"its agent runs":       {[]string{"n1 setting new db-1", "n2 operator new"}, nil},
		"it was renamed":       {[]string{"n1 setting new before", "n1 setting new db-1"}, nil},
		"a script or external": {[]string{"n1 operator script", "n2 operator"}, nil},
		"a learner":            {[]string{"learner detected old db-1"}, nil},

		"detected before the reinstall": {[]string{"n1 detected old db-1"}, []string{"old"}},
		"the setting is lost":           {[]string{"n1 setting old db-1"}, []string{"old"}},
		"reinstalled with a slot":       {[]string{"n1 setting locked metal-1"}, []string{"locked"}},
		"still listed":                  {[]string{"n1 operator listed"}, []string{"listed"}},
		"forgotten":                     {[]string{"n1 confirmed old db-1", "n1 operator old"}, []string{"old"}},
		"reported once":                 {[]string{"n1 confirmed listed db-2", "n1 operator listed"}, []string{"listed"}},
		"an image with the same ID":     {[]string{"n1 setting new before"}, []string{"new"}},
		"the host of a virtual machine": {[]string{"n1 detected new db-1", "n1 confirmed old host"}, []string{"old"}},
		"detected again":                {[]string{"n1 detected old db-1", "n1 detected new db-1"}, []string{"old"}},
		"it claims another member":      {[]string{"n1 setting new before", "n2 setting new db-1"}, []string{"new"}},
	} {
		var got []string
		for _, claim := range report.ClaimsWithoutAgent(claimsOf(c.claims...), fleet) {
			got = append(got, claim.Machine)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the claims for %v are reported, want %v", name, got, c.want)
		}
	}
}
