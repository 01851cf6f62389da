package play

import (
	"fmt"
	"slices"
)

// view is the state of all members at one time.
type view []MemberView

// find returns the member with this name, or the zero value.
func (v view) find(name string) MemberView {
	if i := slices.IndexFunc(v, func(m MemberView) bool { return m.Name == name }); i >= 0 {
		return v[i]
	}
	return MemberView{}
}

// leader returns the current leader. If several members believe that they lead, the newest term counts: a disconnected
// former leader does not know its successor.
func (v view) leader() (found MemberView) {
	for _, m := range v {
		if m.Role == leader && m.Term >= found.Term {
			found = m
		}
	}
	return found
}

// count returns how many members vote, and how many of those run.
func (v view) count() (voters, runs int) {
	for _, m := range v {
		if m.Seat == votes {
			voters++
			if m.Process == running {
				runs++
			}
		}
	}
	return voters, runs
}

func majorityOf(voters int) int { return voters/2 + 1 }

// size says how many members vote.
func (v view) size() string {
	voters, _ := v.count()
	if voters == 1 {
		return "The cluster has one member, which decides alone."
	}
	return fmt.Sprintf("The cluster has %d members, and %d of them are a majority.", voters, majorityOf(voters))
}

// ifOthers returns the text for a cluster of several members, or the one for a single member.
func (v view) ifOthers(several, single string) string {
	if len(v) == 1 {
		return single
	}
	return several
}

// newest returns the index of the newest entry that any member knows to be committed.
func (v view) newest() (index uint64) {
	for _, m := range v {
		index = max(index, m.Index)
	}
	return index
}

// canRebuild reports whether a member could start again without its data. The only member begins a new cluster, and any
// other voter needs a majority of voters that have data.
func (v view) canRebuild(name string) bool {
	voters, _ := v.count()
	if len(v) == 1 || v.find(name).Seat != votes {
		return true
	}

	var withData int
	for _, m := range v {
		if m.Name != name && m.Seat == votes && m.Process != wiped && m.Index > 0 {
			withData++
		}
	}
	return withData >= majorityOf(voters)
}

// lost explains the consequence of the loss of a member.
func (v view) lost(name string) string {
	voters, runs := v.count()
	gone := v.find(name)
	if gone.Process == running {
		runs--
	}
	switch {
	case gone.Seat != votes:
		return "It has no vote, so the majority does not need it."
	case voters == 1:
		return "It is the only member, so nobody answers until it is back. A cluster of three would continue."
	case runs < majorityOf(voters):
		return fmt.Sprintf("Only %d of %d members can answer. That is no majority, so the cluster accepts no writes: "+
			"what a minority decides, the others could contradict. Writes continue when %d members run.",
			runs, voters, majorityOf(voters))
	case v.leader().Name == name:
		return "It was the leader, and every write goes through the leader. The others must elect another one."
	}
	return fmt.Sprintf("%d of %d members can answer. That is a majority, so writes continue if they reach each other.",
		runs, voters)
}

// farBehind is how many entries a member must lack before its catching up is worth an event.
const farBehind = 20

// gapMoments is how many moments before or after a leader change the gap between writes may end: the page learns about
// both with a delay. Only moments with an acknowledged write count, because no gap ends in the others.
const gapMoments = 3

// narrator describes the changes of the members between two moments.
type narrator struct {
	say    func(kind, format string, args ...any) *Event
	before view
	leader string // the last leader
	term   uint64
	behind map[string]bool // members that lack entries

	gaps    [2 * gapMoments]int64 // of the latest moments, in milliseconds
	elected int                   // moments until the event about the last election's gap
}

// tell compares the members with their previous state. gap is the longest time without an acknowledged write that ended
// since then.
func (s *narrator) tell(now view, gap int64) {
	for _, m := range now {
		switch old := s.before.find(m.Name); {
		case old.Name == "": // a new member
		case m.Seat != old.Seat && m.Seat == learns:
			s.say(info, "The leader needs another voter, and makes %s a learner: it gets the log, but no vote yet.", m.Name)
		case m.Seat != old.Seat && m.Seat == spare && m.Role == down:
			s.say(info, "The leader removes %s from the members. When that machine starts again, it is an observer.", m.Name)
		case m.Seat != old.Seat && m.Seat == spare: // a process without --join records its removal, and refuses to start again
			s.say(info, "The leader removes %s from the members. If it exits at that news, start it with an empty disk, and it is an observer.", m.Name)
		case m.Seat != old.Seat:
			s.say(good, "%s votes now, and no operator did that. %s", m.Name, now.size())
		case m.Role == candidate && old.Role != candidate:
			s.say(info, "%s hears no leader. It proposes itself and asks the others for their votes.", m.Name)
		case old.Role == leader && m.Role == follower:
			s.say(info, "%s led term %d. It learns that there is a newer term, and follows.", m.Name, old.Term)
		case old.Role == leader && m.Role == alone:
			s.say(info, "%s led, but cannot reach a majority. So it steps down: it must not confirm anything alone.", m.Name)
		}
	}
	s.tellLeader(now)
	s.tellGap(gap)
	s.tellLag(now)
	s.before = now
}

func (s *narrator) tellLeader(now view) {
	l := now.leader()
	if l.Name == "" || l.Term <= s.term {
		return
	}
	switch voters, _ := now.count(); {
	case voters == 1:
		s.say(good, "%s is the only member, so it leads.", l.Name)
	case s.leader == "":
		s.say(good, "%s has %d of %d votes, a majority: it is the leader of term %d. Clients write through it, and the others copy its log.", l.Name, majorityOf(voters), voters, l.Term)
	case s.leader == l.Name:
		s.say(good, "%s is elected again, for term %d.", l.Name, l.Term)
	default:
		s.say(good, "%s has a majority of the votes: it is the leader of term %d. Clients find it by themselves.", l.Name, l.Term)
	}
	if s.leader != "" {
		s.elected = gapMoments
	}
	s.leader, s.term = l.Name, l.Term
}

// tellGap describes how long an election prevented writes, once they succeed again.
func (s *narrator) tellGap(gap int64) {
	if gap == 0 {
		return
	}

	copy(s.gaps[:], s.gaps[1:])
	s.gaps[len(s.gaps)-1] = gap
	if s.elected == 0 {
		return
	}
	s.elected--
	if s.elected == 0 {
		s.say(info, "Around this election, the longest time without an acknowledged write was %d ms.", slices.Max(s.gaps[:]))
	}
}

// tellLag reports members that have caught up with the leader.
func (s *narrator) tellLag(now view) {
	newest := now.newest()
	for _, m := range now {
		switch lag := newest - m.Index; {
		case m.Role != follower && m.Role != learner && m.Role != observer:
			// An earlier event has explained why this member lags. Report when it has caught up.
			s.behind[m.Name] = s.behind[m.Name] || lag > farBehind
		case lag <= farBehind/4 && s.behind[m.Name]:
			s.say(good, "%s has all entries that it missed. Its log is equal to the leader's again.", m.Name)
			s.behind[m.Name] = false
		}
	}
}
