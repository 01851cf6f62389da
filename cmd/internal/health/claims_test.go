package health

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/slots"
)

// loseAgent makes the agent vanish that has claimed n3.
func loseAgent(f *facts) {
	finding(ClaimWithoutAgent)(f)
	f.fleet.value.Findings[0].Member = "3"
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
		if slices.ContainsFunc(problems, func(p Problem) bool { return p.Code == ClaimWithoutAgent }) != c.want {
			t.Errorf("%s: the problems are %+v", name, problems)
		}
	}
}

func TestUnconfirmedClaimShowsWithoutAnAlarm(t *testing.T) {
	f := healthy()
	f.claims.value = []slots.MemberClaim{
		{MemberID: "1", Machine: "vm", Source: slots.ClaimDetected}, {MemberID: "1", Machine: "host", Source: slots.ClaimOperator},
		{MemberID: "2", Machine: "b", Source: slots.ClaimSetting}, {MemberID: "2", Machine: "b", Source: slots.ClaimOperator},
		{MemberID: "3", Source: slots.ClaimOperator},
		{MemberID: "4", Machine: "of a former member", Source: slots.ClaimOperator},
	}

	r := judge(f).Only(Machines)
	if r.State != OK || !strings.HasSuffix(r.Areas[0].Summary, "; no agent has confirmed your claim for n1") {
		t.Errorf("the report is %+v", r)
	}
}
