//go:build long

package recovery

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestNothingIsLostWhenMembersAreKilled kills three members under load, in turn and all at once. Requests must be
// answered after each step, and while one member is down.
func TestNothingIsLostWhenMembersAreKilled(t *testing.T) {
	t.Parallel()
	rounds := 4
	if testing.Short() {
		rounds = 1
	}
	c := harness.StartCluster(t, 3)
	l := harness.StartLoad(t, c, c.Endpoints()...).Watch(t)
	for range rounds {
		for _, m := range c.Members {
			l.Rush(t)
			m.Kill()
			l.Rush(t)
			harness.StartReady(t, m)
		}
		l.Rush(t)
		c.Kill()
		harness.StartAll(t, c.Members...)
	}
	l.Check(t)
}

// TestEndOfTheLeadersProcessIsNoticed checks that followers notice when the leader's process has ended, and need not
// wait for the election timeout. A leader that hangs has not ended.
func TestEndOfTheLeadersProcessIsNoticed(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	noticed := func(m *cluster.Member) bool {
		return strings.Contains(harness.LogOf(t, m), "the leader's process ended")
	}
	hung, left := harness.SplitLeader(t, c)
	client := harness.NewClient(t, left[0].ClientURL)
	hung.Signal(syscall.SIGSTOP)
	harness.Put(t, client, "k", "")
	if slices.ContainsFunc(left, noticed) {
		t.Error("a follower reports the end of a leader's process that only hangs")
	}
	hung.Signal(syscall.SIGCONT)
	harness.Put(t, harness.NewClient(t, hung.ClientURL), "k", "")

	killed, left := harness.SplitLeader(t, c)
	killed.Kill()
	harness.Put(t, harness.NewClient(t, left[0].ClientURL), "k", "")
	harness.Await(t, "no follower notices the end of the leader's process", func() bool { return slices.ContainsFunc(left, noticed) })
}
