package health

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// claim returns a claim in the cluster of healthy.
func claim(memberID, machine string, source slots.ClaimSource) slots.MemberClaim {
	return slots.MemberClaim{ClusterID: "c", MemberID: memberID, Machine: machine, Source: source}
}

// loseAgent makes the agent vanish that has claimed n3.
func loseAgent(f *facts) {
	finding(report.ClaimWithoutAgent)(f)
	f.fleet.value.Problems[0].Member = "3"
}

func TestClaimMattersWhileItsMemberVotes(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*facts)
		want   bool
	}{
		"it was renamed":          {func(f *facts) { f.member(3).Name = "other" }, true},
		"another member is down":  {func(f *facts) { f.silence(2) }, true},
		"the members are unknown": {func(f *facts) { f.members = factOf(memberView{}, rpctypes.ErrPermissionDenied) }, true},
		"it is down":              {func(f *facts) { f.silence(3) }, false},
		"it is a learner":         {func(f *facts) { f.member(3).IsLearner = true }, false},
		"it was replaced":         {func(f *facts) { f.member(3).Id = 4 }, false},
	} {
		f := healthy()
		loseAgent(f)
		c.change(f)

		problems := judge(f).Problems
		if slices.ContainsFunc(problems, func(p Problem) bool { return p.Code == report.ClaimWithoutAgent }) != c.want {
			t.Errorf("%s: the problems are %+v", name, problems)
		}
	}
}

func TestClaimsOfFormerMembers(t *testing.T) {
	claims := []slots.MemberClaim{
		claim("1", "vm", slots.ClaimDetected), claim("4", "host", slots.ClaimOperator), claim("2", "host", slots.ClaimOperator),
		claim("4", "agent", slots.ClaimSetting), claim("5", "", slots.ClaimOperator),
		{ClusterID: "f", MemberID: "2", Machine: "restored", Source: slots.ClaimOperator},
		claim("3", "third", slots.ClaimOperator),
	}
	for name, c := range map[string]struct {
		change func(*facts)
		want   []string
	}{
		"all is well":             {func(*facts) {}, []string{"host", "restored"}},
		"a member is down":        {func(f *facts) { f.silence(3) }, []string{"host", "restored"}},
		"a member is a learner":   {func(f *facts) { f.member(3).IsLearner = true }, []string{"host", "restored"}},
		"a proxy lists itself":    {func(f *facts) { f.member(3).Id = 0 }, nil},
		"the members are unknown": {func(f *facts) { f.members = factOf(memberView{}, rpctypes.ErrPermissionDenied) }, nil},
	} {
		f := healthy()
		f.claims.value = claims
		c.change(f)

		var got []string
		for _, p := range judge(f).Only(Machines).Problems {
			got = append(got, p.Subject)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the status warns of the machines %q, want %q", name, got, c.want)
		}
	}
}

func TestUncertainClaimsShowWithoutAnAlarm(t *testing.T) {
	vm, host := claim("1", "vm", slots.ClaimDetected), claim("1", "host", slots.ClaimOperator)
	confirmed := []slots.MemberClaim{claim("2", "b", slots.ClaimOperator), claim("2", "b", "confirmed")}
	external, replaced := claim("3", "", slots.ClaimOperator), claim("4", "", slots.ClaimOperator)
	beforeRestore := slots.MemberClaim{ClusterID: "f", MemberID: "3", Source: slots.ClaimOperator}

	for want, claims := range map[string][]slots.MemberClaim{
		"":                     {vm, external},
		"no machine claims n3": {vm, replaced, beforeRestore},
		"no agent has confirmed your claim for n1": {vm, host, external},
	} {
		f := healthy()
		f.claims.value = slices.Concat(confirmed, claims)

		r := judge(f).Only(Machines)
		if _, got, _ := strings.Cut(r.Areas[0].Summary, "; "); r.State != OK || got != want {
			t.Errorf("the report is %+v, want the remark %q", r, want)
		}
	}
}
