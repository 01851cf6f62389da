package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/trial"
)

func names(members []*cluster.Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func kill(t target) Fault {
	return simple("kill "+t.name, func(ctx context.Context, l *Lab) (string, func()) {
		members := t.choose(ctx, l)
		l.takeDown(members...)
		return names(members), func() { l.bringUp(members...) }
	})
}

func stop(t target) Fault {
	return simple("stop "+t.name, func(ctx context.Context, l *Lab) (string, func()) {
		members := t.choose(ctx, l)
		l.freeze(members...)
		return names(members), func() { l.thaw(members...) }
	})
}

// processFaults returns the faults that also work with a single member.
func processFaults() []Fault {
	return []Fault{
		kill(everyone), stop(everyone), kill(theObserver), stop(theObserver),
		simple("storm of kills", func(_ context.Context, l *Lab) (string, func()) {
			n := l.random.IntN(len(l.first))
			return "", ticking(func(ctx context.Context) {
				n++
				m := l.first[n%len(l.first)]
				l.takeDown(m)
				trial.Pause(ctx, 20*time.Millisecond)
				l.bringUp(m)
				trial.Pause(ctx, 300*time.Millisecond)
			})
		}),
		simple("stutter", func(_ context.Context, l *Lab) (string, func()) {
			m, length := l.anyMember(), time.Duration(1+l.random.IntN(300))*time.Millisecond
			return fmt.Sprintf("%s for %v each", m.Name, length), ticking(func(ctx context.Context) {
				l.freeze(m)
				trial.Pause(ctx, length)
				l.thaw(m)
				trial.Pause(ctx, length)
			})
		}),
		simple("restart loop", func(_ context.Context, l *Lab) (string, func()) {
			m := l.anyMember()
			return m.Name, ticking(func(ctx context.Context) {
				l.takeDown(m)
				l.bringUp(m)
				ready, cancel := context.WithTimeout(ctx, 2*time.Second)
				defer cancel()
				m.AwaitReady(ready) // without a quorum it does not become ready
			})
		}),
	}
}

const wiped = "wiped disk"

// groupFaults returns the faults that need several members.
func groupFaults() []Fault {
	return []Fault{
		kill(theLeader), kill(aFollower), kill(aQuorum),
		stop(theLeader), stop(aFollower), stop(aQuorum),
		simple("move leader", moveLeader),
	}
}

// moveLeader transfers leadership repeatedly.
func moveLeader(_ context.Context, l *Lab) (string, func()) {
	n := l.random.IntN(len(l.first))
	return "", ticking(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		n++
		from, to := l.claimant(ctx), l.first[n%len(l.first)]
		if status, err := l.admins[to.Name].Status(ctx, to.ClientURL); err == nil && from != nil {
			l.admins[from.Name].MoveLeader(ctx, status.Header.MemberId) // the leadership may have moved already
		}
		trial.Pause(ctx, 200*time.Millisecond)
	})
}

// wipe deletes a member's data. The member must not continue as if nothing had happened: it must
// refuse to start, and joins as a new member after the old one was removed.
func wipe(ctx context.Context, l *Lab) (string, func()) {
	m := l.follower(ctx)
	l.takeDown(m)
	l.check(os.RemoveAll(m.DataDir))
	return m.Name, func() {
		l.check(m.Start())
		l.expectEnd(m)
		l.awaitFailure(m, "its disk was wiped")
		l.check(os.RemoveAll(m.DataDir))
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		l.check(l.remove(ctx, m))
		l.check(l.add(ctx, m, l.clients[1].MemberAdd))
		l.mu.Lock()
		l.down[m]--
		l.mu.Unlock()
		l.check(l.start(m, "--initial-cluster-state", "existing"))
	}
}
