package raftnode

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// These are the rules that this package adds to go.etcd.io/raft. Each one has the history that needs it or
// what it saves, the reason why it is safe, and the test that fails without it. One more is in conflicts.go.

// admit applies the rules to a message from another member. It returns false if raft must not get the message.
func (n *Node) admit(m *raftpb.Message) (ok bool, err error) {
	if n.hasOtherHistory(m) {
		return false, nil
	}

	n.leaderTracker.recordContact(m)
	n.responses.heard(m)
	n.informCandidate(m)
	n.backLastVoter(m)
	return m.GetType() != raftpb.MsgReadIndex || n.canRead() && !n.respondToReader(m), n.checkRemembered(m)
}

// # A candidate requests votes only when its own term is on disk
//
// History: a candidate wins a term with the votes of others, writes entries, crashes before its own log has the term,
// and wins the same term again with other entries.
//
// Safe: the requests are only later (Raft thesis §3.8).
//
// Test: TestCandidateAsksForVotesOnceItsTermIsDurable.

// delayVotes makes the vote requests of a Ready wait for the write of the term, which the same Ready contains.
func delayVotes(msgs []*raftpb.Message) []*raftpb.Message {
	var votes []*raftpb.Message
	rest := msgs[:0]
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgVote {
			votes = append(votes, m)
			continue
		}
		if m.GetTo() == raft.LocalAppendThread { // the last message
			m.Responses = append(m.Responses, votes...)
		}
		rest = append(rest, m)
	}
	return rest
}

// # A candidate of an old term learns the current term
//
// History: pre-votes are disabled. A member that can reach nobody raises its term again and again. It does not know a
// newer member, which has a longer log and an older term. That one requests its vote, and raft ignores the request.
//
// Safe: the answer rejects (Raft paper §5.1). Raft itself gives it to pre-votes.
//
// Test: TestCandidateOfAnOldTermLearnsTheCurrentTerm.

// informCandidate makes raft answer a vote request of an old term.
func (n *Node) informCandidate(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgVote && m.GetTerm() < n.raw.BasicStatus().HardState.GetTerm() {
		m.Type = raftpb.MsgPreVote.Enum()
	}
}

// # A removed member votes for the last voter
//
// History: one of two voters is removed. The other one crashes before it has the removal on disk, so it still needs the
// vote of the removed one. It wins, sends the first entry of its term, and crashes before its own log has that entry.
// Now the removed member has the longer log, and must not campaign.
//
// Safe: the removal is committed, so the last voter has all committed entries, and nobody else can lead.
//
// Test: TestRemovedMemberVotesForTheLastVoter.

// backLastVoter makes the candidate's log count as the newer one.
func (n *Node) backLastVoter(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgVote && m.GetType() != raftpb.MsgPreVote {
		return
	}
	if n.cfg.StateMachine.Removed(n.cfg.ID) && isMajority(n.cfg.StateMachine.ConfState(), m.GetFrom()) {
		m.LogTerm = m.Term
	}
}

// # A member that forgot acknowledged entries stops
//
// History: the last frame of a log is damaged. It looks like an incomplete write, so the next start removes it. Without
// its entries this member could elect a leader that lacks them too.
//
// Safe: a leader sends only commit indexes that this member has acknowledged (Raft thesis §6.2). Raft itself would panic.
//
// Test: TestMemberThatForgotStops.

// checkRemembered returns ErrForgotten if a leader's heartbeat has a commit index beyond the end of this log.
func (n *Node) checkRemembered(m *raftpb.Message) error {
	if m.GetType() != raftpb.MsgHeartbeat || m.GetTerm() < n.raw.BasicStatus().HardState.GetTerm() {
		return nil
	}
	if last, err := n.entries.LastIndex(); err == nil && m.GetCommit() > last {
		return fmt.Errorf("%w: it ends at entry %d, but this member had confirmed entry %d to the leader", ErrForgotten, last, m.GetCommit())
	}
	return nil
}

// # A membership change is acknowledged when it is on disk
//
// History: a member is removed and switched off. Another one crashes and starts with the configuration that its store
// has on disk, even if a newer one is committed. It needs the vote of the removed member.
//
// Safe: the answer is only later.
//
// Test: TestChangeIsDurableWhenAcknowledged. The code is in ProposeConfChange.

// # The only voter answers reads itself, once it has committed an entry of its term
//
// History: a leader must commit an entry of its own term before it answers reads (Raft thesis §6.4). Raft does not check
// that for the only voter. After a restart, its commit index may be older than entries that it acknowledged.
//
// Safe: nobody else can lead, so the only voter needs no heartbeats to prove that it leads.
//
// Tests: TestSoleVoterReadsWhatWasAcknowledged, TestSoleVoterReadsWhatALearnerAcknowledged,
// TestSoleVoterAnswersALearnerAfterACommit.

// noteVoters records the configuration as soon as raft uses it. No added voter can vote earlier.
func (n *Node) noteVoters(cs *raftpb.ConfState) { n.voters.Store(cs) }

// isSoleVoter reports whether this member is the only voter.
func (n *Node) isSoleVoter() bool { return isMajority(n.voters.Load(), n.cfg.ID) }

// isMajority reports whether the votes of the given members elect a leader.
func isMajority(cs *raftpb.ConfState, members ...uint64) bool {
	votes := 0
	for _, id := range members {
		if slices.Contains(cs.GetVoters(), id) {
			votes++
		}
	}
	return 2*votes > len(cs.GetVoters()) && len(cs.GetVotersOutgoing()) == 0
}

// KnowsAll reports whether this member has applied everything that any member acknowledged, so that ReadIndex need
// not wait. That is so if this member leads, is the only voter, has applied an entry of its own term (and so all
// earlier ones), and has applied its whole commit index. The last condition is for learners: they may have applied
// and acknowledged everything up to the commit index that they received.
func (n *Node) KnowsAll() bool {
	if !n.isSoleVoter() || n.ctx.Err() != nil {
		return false
	}
	s := n.status.Load() // the status gets a commit index before other members do
	_, term := n.cfg.StateMachine.Applied()
	return s.IsLeader() && term == s.Term && s.Committed <= n.applied.Load()
}

// canRead reports whether raft would answer a read index request correctly. If not, this member keeps its own requests,
// and a learner repeats its one.
func (n *Node) canRead() bool {
	status := n.raw.BasicStatus()
	if status.Lead != n.cfg.ID || !n.isSoleVoter() {
		return status.Lead != raft.None
	}
	return n.committedInTerm(status)
}

func (n *Node) committedInTerm(status raft.BasicStatus) bool {
	term, err := n.entries.Term(status.HardState.GetCommit())
	return err == nil && term == status.HardState.GetTerm()
}

// # A follower that asks for a read index confirms the leader
//
// Raft's leader asks all members whether it still leads, before it answers. With two or three voters it need not ask: it
// and the follower are a majority. That saves a round trip, and four of six messages.
//
// Safe: the request says what a response to a heartbeat says. After the read began, the follower was in no later term
// than this leader. So no majority was in a later one, and nothing was acknowledged there.
//
// Test: TestFollowerThatReadsConfirmsTheLeader.

// respondToReader answers a request for a read index if its sender and this leader are a majority.
func (n *Node) respondToReader(m *raftpb.Message) bool {
	status := n.raw.BasicStatus()
	if status.Lead != n.cfg.ID || !isMajority(n.voters.Load(), n.cfg.ID, m.GetFrom()) || !n.committedInTerm(status) {
		return false
	}
	n.send([]*raftpb.Message{{
		Type: raftpb.MsgReadIndexResp.Enum(), From: &n.cfg.ID, To: m.From, Term: new(status.HardState.GetTerm()),
		Index: new(status.HardState.GetCommit()), Entries: m.GetEntries(),
	}})
	return true
}

// # Voters campaign in turns
//
// History: raft waits for a random time of one to two election timeouts before a member campaigns, so that not all
// campaign at once. The cluster accepts no writes for that time.
//
// Here the turns start after one election timeout without the leader, or when its process is known to have ended. If no
// turn succeeds or an election fails, raft's own timeouts decide: between distant members, turns could collide for ever.
//
// Safe: raft allows a campaign after one election timeout. An earlier one needs PreVote, because members that still hear
// the leader do not answer pre-votes.
//
// Tests: TestLeaderWhoseProcessHasEndedIsReplacedAtOnce, TestSilentLeaderIsReplacedAfterOneElectionTimeout,
// TestSecondTurnSucceeds, TestFalseReportDoesNotDeposeTheLeader, TestNoEarlyElectionWithoutPreVotes,
// TestLearnerForgetsSilentLeader, TestSuccessorRepeatsItsPreVote, TestRepeatedPreVoteDisturbsNoElection.

// leaderTracker is what a follower knows of the leader.
type leaderTracker struct {
	term              uint64
	leader            uint64 // leader of the term, 0 until it is heard
	ticksSinceContact int    // ticks since the leader was last heard
}

// recordContact records that the leader sent a message.
func (s *leaderTracker) recordContact(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if m.GetTerm() >= s.term {
			s.term, s.leader, s.ticksSinceContact = m.GetTerm(), m.GetFrom(), 0
		}
	}
}

// turn returns the voter that may campaign, this many ticks after the leader was given up, or 0. The
// order is that of the voter list, starting after the leader. Members do not tick at the same moment,
// so a free tick lies between two turns: the next voter can hear a campaign before its own turn.
func (s *leaderTracker) turn(ticks int, voters []uint64) uint64 {
	if ticks%2 == 0 || len(voters) == 0 {
		return 0
	}
	return voters[(slices.Index(voters, s.leader)+(ticks+1)/2)%len(voters)]
}

// succeed runs once per tick. It gives up a silent leader and campaigns when it is this member's
// turn.
func (n *Node) succeed() {
	s := &n.leaderTracker
	if term := n.raw.BasicStatus().HardState.GetTerm(); term != s.term {
		*s = leaderTracker{term: term}
	}
	if s.leader == raft.None || n.feedPause.Add(-1) >= 0 {
		return
	}
	s.ticksSinceContact++
	switch since := s.ticksSinceContact - n.cfg.ElectionTicks; {
	case since == 0:
		n.forgetLeader()
	case since > 0 && since <= n.cfg.ElectionTicks:
		n.campaignInTurn(since)
	}
}

// campaignInTurn campaigns if it is this member's turn, this many ticks after the leader was given up.
func (n *Node) campaignInTurn(ticks int) {
	if n.leaderTracker.turn(ticks, n.cfg.StateMachine.ConfState().GetVoters()) == n.cfg.ID {
		_ = n.raw.Campaign() // Campaign returns no error here
	}
}

// ReportGone reports that a member's process has ended. If it was the leader, the others need not
// wait for the election timeout, and the voter with the first turn does not wait for its tick.
func (n *Node) ReportGone(id uint64) {
	n.do(func() {
		if !n.cfg.PreVote || n.raw.BasicStatus().Lead != id {
			return
		}
		n.leaderTracker.ticksSinceContact = n.cfg.ElectionTicks
		n.forgetLeader()
		n.campaignInTurn(1)
	})
}

// RepeatPreVote asks for pre-votes again if this member still waits for them. Call it a few times after ReportGone: a voter
// ignores the request until it has noticed the leader's end itself.
func (n *Node) RepeatPreVote() {
	n.do(func() {
		if n.raw.BasicStatus().RaftState == raft.StatePreCandidate {
			_ = n.raw.Campaign() // Campaign returns no error here
		}
	})
}

// forgetLeader lets a follower answer pre-votes and hold its requests until there is a new leader.
func (n *Node) forgetLeader() {
	_ = n.raw.ForgetLeader() // fails only for proposals
}

// # A leader that no quorum answers falls silent
//
// History: a leader can send but not receive. It commits nothing, but its messages keep the others from campaigning. Raft
// checks for a quorum once per election timeout, so the leader steps down after up to two, and the others wait for a third.
//
// Here it sends no heartbeats and entries once an election timeout has passed without responses of a quorum. A late
// response ends the silence.
//
// Safe: any message may be lost.
//
// Test: TestLeaderThatCannotReceiveIsReplacedAfterTwoElectionTimeouts.

// responses is what a leader knows of the members that answer it.
type responses struct {
	from   []uint64 // members that have answered since silent was reset
	silent int      // ticks since a quorum last answered
}

// heard records a response to a leader.
func (r *responses) heard(m *raftpb.Message) {
	isResponse := m.GetType() == raftpb.MsgHeartbeatResp || m.GetType() == raftpb.MsgAppResp
	if isResponse && !slices.Contains(r.from, m.GetFrom()) {
		r.from = append(r.from, m.GetFrom())
	}
}

// countUnanswered runs once per tick.
func (n *Node) countUnanswered() {
	r := &n.responses
	r.silent++
	if n.raw.BasicStatus().Lead != n.cfg.ID || isMajority(n.voters.Load(), append(r.from, n.cfg.ID)...) {
		r.from, r.silent = r.from[:0], 0
	}
}

// withholds reports whether a message must not be sent, because it would keep its receiver from campaigning.
func (n *Node) withholds(m *raftpb.Message) bool {
	return n.responses.silent >= n.cfg.ElectionTicks && (m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgApp)
}

// # A follower does not answer a message that only raises its commit index
//
// The leader sends such a message after each commit, and the answer would repeat the last one. That saves two of the eight
// messages of a write.
//
// Safe: any message may be lost. If the last answer was lost too, the leader asks again after a heartbeat. That message
// raises the commit index no further, so it gets an answer.
//
// Test: TestCommitIndexAloneGetsNoAnswer.

// appendAnswer is a follower's acceptance of a MsgApp, with its commit index at that time.
type appendAnswer struct{ term, index, commit uint64 }

// repeatsAnswer reports whether a response repeats the last one, after a message that has raised the commit index.
func (n *Node) repeatsAnswer(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgAppResp || m.GetReject() || m.GetTo() == n.cfg.ID || n.cfg.Observer {
		return false
	}
	last, now := n.lastAnswer, appendAnswer{m.GetTerm(), m.GetIndex(), n.status.Load().Committed}
	n.lastAnswer = now
	return now.term == last.term && now.index == last.index && now.commit > last.commit
}
