package e2e

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/cluster"
)

// TestNothingIsLostWhenMembersAreKilled kills three members under load, in turn and all at once. Requests must be
// answered after each step, and while one member is down.
func TestNothingIsLostWhenMembersAreKilled(t *testing.T) {
	t.Parallel()
	rounds := 4
	if testing.Short() {
		rounds = 1
	}
	c := startCluster(t, 3)
	l := startLoad(t, c, c.Endpoints()...).watch(t)
	for range rounds {
		for _, m := range c.Members {
			l.rush(t)
			m.Kill()
			l.rush(t)
			startReady(t, m)
		}
		l.rush(t)
		c.Kill()
		startAll(t, c.Members...)
	}
	l.check(t)
}

// TestEndOfTheLeadersProcessIsNoticed checks that followers notice when the leader's process has ended, and need not
// wait for the election timeout. A leader that hangs has not ended.
func TestEndOfTheLeadersProcessIsNoticed(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	noticed := func(m *cluster.Member) bool { return strings.Contains(logOf(t, m), "the leader's process ended") }
	hung, left := splitLeader(t, c)
	client := newClient(t, left[0].ClientURL)
	hung.Signal(syscall.SIGSTOP)
	put(t, client, "k", "")
	if slices.ContainsFunc(left, noticed) {
		t.Error("a follower reports the end of a leader's process that only hangs")
	}
	hung.Signal(syscall.SIGCONT)
	put(t, newClient(t, hung.ClientURL), "k", "")

	killed, left := splitLeader(t, c)
	killed.Kill()
	put(t, newClient(t, left[0].ClientURL), "k", "")
	await(t, "no follower notices the end of the leader's process", func() bool { return slices.ContainsFunc(left, noticed) })
}
