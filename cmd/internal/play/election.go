package play

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// replayWindow is how long before its end the record of an election may begin.
	replayWindow = 5 * time.Second
	// responseWindow is how long after the first message of a new leader its election is recorded, with the answers.
	responseWindow = 500 * time.Millisecond
)

// Election is the messages with which a member became the leader.
type Election struct {
	Term     uint64        `json:"term"`
	Leader   string        `json:"leader"`
	Messages []MessageView `json:"messages"` // in the order of their arrival
}

// MessageView is a Raft message that has reached a member's port.
type MessageView struct {
	At     float64 `json:"at"` // milliseconds since the start
	From   string  `json:"from"`
	To     string  `json:"to"`
	Type   string  `json:"type"` // as the Raft library names it
	Term   uint64  `json:"term"`
	Reject bool    `json:"reject,omitempty"`
}

// message is a Raft message without its entries.
type message struct {
	at       time.Duration // since the start
	from, to uint64
	kind     raftpb.MessageType
	term     uint64
	reject   bool
}

// leads reports whether only a leader sends such a message.
func (m message) leads() bool { return m.kind == raftpb.MsgApp || m.kind == raftpb.MsgHeartbeat }

// follows reports whether the message answers a leader.
func (m message) follows() bool {
	return m.kind == raftpb.MsgAppResp || m.kind == raftpb.MsgHeartbeatResp
}

// campaigns reports whether the message belongs to a campaign for a term after old, up to won.
func (m message) campaigns(old, won uint64) bool {
	switch {
	case m.kind == raftpb.MsgTimeoutNow, m.kind == raftpb.MsgPreVoteResp && m.reject: // they have the sender's present term
		return old <= m.term && m.term < won
	case m.kind == raftpb.MsgPreVote, m.kind == raftpb.MsgPreVoteResp, m.kind == raftpb.MsgVote, m.kind == raftpb.MsgVoteResp:
		return old < m.term && m.term <= won
	}
	return false
}

// traffic keeps the Raft messages of the last seconds, and finds the elections in them. Playground.mu guards it.
type traffic struct {
	began    time.Time
	messages []message
	names    map[uint64]string // by member ID
	term     uint64            // of the last election
}

func newTraffic(began time.Time) *traffic { return &traffic{began: began, names: map[uint64]string{}} }

// note records a message to the member with this name.
func (t *traffic) note(to string, m *raftpb.Message) {
	t.names[m.GetTo()] = to
	t.messages = append(t.messages, message{time.Since(t.began), m.GetFrom(), m.GetTo(), m.GetType(), m.GetTerm(), m.GetReject()})
}

// election returns the next election that has ended, or nil. It forgets old messages.
func (t *traffic) election(now time.Time) *Election {
	passed := now.Sub(t.began)
	won := slices.IndexFunc(t.messages, func(m message) bool { return m.leads() && m.term > t.term })
	if won < 0 {
		t.messages = slices.DeleteFunc(t.messages, func(m message) bool { return m.at < passed-replayWindow })
		return nil
	}
	first, old := t.messages[won], t.term
	if passed < first.at+responseWindow {
		return nil
	}
	t.term = first.term
	e := &Election{Term: first.term, Leader: t.names[first.from]}
	campaigned := false
	for _, m := range decisive(t.messages, won, old) {
		campaigned = campaigned || m.kind == raftpb.MsgVote
		e.Messages = append(e.Messages, MessageView{
			At: float64(m.at.Microseconds()) / 1000, From: t.names[m.from], To: t.names[m.to], Type: m.kind.String(), Term: m.term, Reject: m.reject,
		})
	}
	if !campaigned {
		return nil // the only voter asks nobody
	}
	return e
}

// decisive returns the messages that explain an election: the last one of the old leader to each member, all of the
// campaigns, the first one of the new leader to each member, and the first answer of each. all[won] is the first message of
// the new leader, and old is the term before.
func decisive(all []message, won int, old uint64) (found []message) {
	last := map[uint64]int{} // by receiver
	for i, m := range all[:won] {
		if m.leads() {
			last[m.to] = i
		}
	}
	term, seen := all[won].term, map[[2]uint64]bool{}
	for i, m := range all {
		link := [2]uint64{m.from, m.to}
		switch {
		case m.campaigns(old, term), m.leads() && i < won && last[m.to] == i:
			found = append(found, m)
		case m.term == term && (m.leads() || m.follows()) && i >= won && !seen[link]:
			found, seen[link] = append(found, m), true
		}
	}
	return found
}
