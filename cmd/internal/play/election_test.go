package play

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// TestElectionsInTraffic checks which messages become the record of an election. Those with a minus must not.
func TestElectionsInTraffic(t *testing.T) {
	traffic := newTraffic(time.Now())
	for _, c := range []struct{ leader, messages string }{
		{"", "-a>b Heartbeat 1; -b>a HeartbeatResp 1"}, // the only voter, and a learner
		{"", "-c>b PreVote 2"},                         // no majority
		{"b", "-a>b App 1; a>b Heartbeat 1; a>c App 1; -c>a AppResp 1; b>c PreVote 2; c>b PreVoteResp 2; b>c Vote 2; c>b VoteResp 2; " +
			"b>c App 2; c>b AppResp 2; -b>c App 2; -c>b HeartbeatResp 2"},
		{"c", "b>c Heartbeat 2; b>c TimeoutNow 2; c>b Vote 3; -a>b VoteResp 2; b>c VoteResp 3; c>b App 3; -b>a App 2; -a>c PreVote 4"},
	} {
		var want []string
		for line := range strings.SplitSeq(c.messages, "; ") {
			var from, to rune
			var kind string
			var term uint64
			if _, err := fmt.Sscanf(strings.TrimPrefix(line, "-"), "%c>%c %s %d", &from, &to, &kind, &term); err != nil {
				t.Fatal(err)
			}
			traffic.note(string(to), &raftpb.Message{
				From: new(uint64(from)), To: new(uint64(to)), Type: raftpb.MessageType(raftpb.MessageType_value["Msg"+kind]).Enum(), Term: &term,
			})
			traffic.names[uint64(from)] = string(from)
			if line[0] != '-' {
				want = append(want, line)
			}
		}
		if e := traffic.election(traffic.began); e != nil {
			t.Errorf("%s: the election is recorded before the members could answer the leader", c.messages)
		}
		var got []string
		var leader string
		if e := traffic.election(time.Now().Add(responseWindow)); e != nil {
			leader = e.Leader
			for _, m := range e.Messages {
				got = append(got, fmt.Sprintf("%s>%s %s %d", m.From, m.To, strings.TrimPrefix(m.Type, "Msg"), m.Term))
			}
		}
		if leader != c.leader || !slices.Equal(got, want) {
			t.Errorf("the election of %q has the messages %q, want %q with %q", leader, got, c.leader, want)
		}
		if e := traffic.election(time.Now().Add(replayWindow + time.Second)); e != nil || len(traffic.messages) > 0 {
			t.Errorf("%s: later, there is the election %+v, and %d messages are left", c.messages, e, len(traffic.messages))
		}
	}
}
