package main

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

const wiped = "wiped disk"

// signals returns the faults that kill the targets, and those that stop them.
func signals(targets ...target) (faults []Fault) {
	for _, t := range targets {
		faults = append(faults, simple("kill "+t.name, t.suffers((*server).kill)), simple("stop "+t.name, t.suffers((*server).stop)))
	}
	return faults
}

// processFaults returns the faults that also work with a single member.
func processFaults() []Fault {
	return append(signals(everyone, theObserver, aWorker),
		simple("storm of kills", inTurn(300*time.Millisecond, killBriefly)),
		simple("stutter", aMember.suffers(blinking((*server).stop, time.Millisecond, 300*time.Millisecond))),
		simple("restart loop", aMember.suffers(restartLoop)))
}

// groupFaults returns the faults that need several members.
func groupFaults() []Fault {
	return append(signals(theLeader, aFollower, aQuorum), simple("move leader", inTurn(200*time.Millisecond, makeLeader)))
}

// inTurn returns a fault that does something to one member after the other, with pauses.
func inTurn(pause time.Duration, do func(*server)) begin {
	return func(l *Testbed) (string, func()) {
		n := l.random.IntN(len(l.first))
		return "", ticking(func(ctx context.Context) {
			n++
			do(l.first[n%len(l.first)])
			retry.Sleep(ctx, pause)
		})
	}
}

func killBriefly(s *server) {
	restart := s.kill()
	time.Sleep(20 * time.Millisecond)
	restart()
}

func makeLeader(s *server) {
	ctx, from := lasting(requestTimeout), s.testbed.claimant()
	if status, err := s.admin.Status(ctx, s.ClientURL); err == nil && from != nil {
		_, _ = from.admin.MoveLeader(ctx, status.Header.MemberId) // the leadership may have moved already
	}
}

func restartLoop(s *server) func() {
	return ticking(func(ctx context.Context) {
		restart := s.kill()
		restart()
		_ = s.AwaitReady(within(ctx, 2*time.Second)) // without a quorum it does not become ready
	})
}

// wipe deletes a member's data. The member must not continue as if nothing had happened: it must
// refuse to start, and joins as a new member after the old one was removed.
func wipe(s *server) func() {
	l := s.testbed
	s.end()
	s.removeData()
	return func() {
		l.check(s.Start())
		s.awaitFailure("its disk was wiped")
		s.removeData()
		l.check(l.remove(s))
		l.check(l.add(lasting(time.Minute), s, l.client.MemberAdd))
		l.check(s.start("--initial-cluster-state", "existing"))
	}
}
