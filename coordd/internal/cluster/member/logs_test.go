package member_test

import (
	"testing"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

func TestLogsDiffer(t *testing.T) {
	all := []*coordpb.Member{{Id: 1, LogId: 10}, {Id: 2, LogId: 20}, {Id: 3}}
	for name, c := range map[string]struct {
		members   []*coordpb.Member
		self, log uint64
		want      uint64
	}{
		"the same":                                  {all, 2, 20, 0},
		"a member that has published nothing":       {all, 3, 30, 0},
		"a new member":                              {nil, 4, 40, 0},
		"a member that lost its data":               {all, 2, 21, 2},
		"one that lost them and knows nobody":       {nil, 2, 21, 2},
		"one that knows another who lost them":      {[]*coordpb.Member{{Id: 1, LogId: 10}, {Id: 2, LogId: 21}}, 3, 30, 2},
		"one that knows this member as it was once": {[]*coordpb.Member{{Id: 1, LogId: 9}}, 3, 30, 1},
	} {
		if got := member.KnownLogs(all, 1, 10).Differ(member.KnownLogs(c.members, c.self, c.log)); got != c.want {
			t.Errorf("%s: member %d differs, want %d", name, got, c.want)
		}
	}
}
