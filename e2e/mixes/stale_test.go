//go:build long

package mixes

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestStaleMembersCatchUpOneByOne checks that no write is lost if two stale members never have a majority of their own.
func TestStaleMembersCatchUpOneByOne(t *testing.T) {
	t.Parallel()
	c := prepare(t, row{origin: listed, data: [3]data{current, stale, stale}})
	testenv.Must(t, c.Members[0].Start())

	for _, m := range c.Members[1:] {
		harness.StartReady(t, m)
		client := harness.NewClient(t, m.ClientURL)
		harness.WantKeys(t, client, "new", 1)
		harness.Put(t, client, "served", "")
	}
}

// TestStaleMajority starts a current member after two stale ones have taken writes. These must go on serving, status must report
// the third, and the writes that only the third has must still be there for a restore.
func TestStaleMajority(t *testing.T) {
	for _, r := range []row{
		{laterWrites: 0},
		{laterWrites: 60},
		{laterWrites: 0, laterElections: 3},
		{laterWrites: 60, laterElections: 3},
	} {
		r.origin, r.data = listed, [3]data{stale, stale, current}
		t.Run(fmt.Sprintf("%d writes and %d elections are forgotten", r.laterWrites, r.laterElections), func(t *testing.T) {
			t.Parallel()
			c := prepare(t, r)
			majority, third := c.Members[:2], c.Members[2]
			harness.StartAll(t, majority...)
			putMany(t, majority[0], "since/", 20)

			testenv.Must(t, third.Start())
			awaitReported(t, majority, third)
			checkRestoreFrom(t, c, third)
		})
	}
}

// TestStaleMajorityWithoutItsLog is TestStaleMajority for a leader that can only offer a snapshot.
func TestStaleMajorityWithoutItsLog(t *testing.T) {
	for _, isReleased := range []bool{false, true} {
		t.Run(fmt.Sprint("the current member runs the last release: ", isReleased), func(t *testing.T) {
			t.Parallel()
			c := outrun(t, row{})
			majority, third := c.Members[:2], c.Members[2]
			program := third.Program
			if isReleased {
				third.Program = harness.Program(t, harness.Released)
			}

			testenv.Must(t, third.Start())
			awaitConflict(t, c)
			awaitReported(t, majority, third)
			third.Program = program
			checkRestoreFrom(t, c, third)
		})
	}
}

// TestStaleMajorityKeepsItsWrites lets the current member win an election, because it has the highest term. It must neither replace the
// stores of the others nor keep them from electing one of their own.
func TestStaleMajorityKeepsItsWrites(t *testing.T) {
	t.Parallel()
	c := outrun(t, row{laterWrites: 60, laterElections: 6})
	majority, third := c.Members[:2], c.Members[2]
	c.Kill()

	testenv.Must(t, third.Start())
	testenv.Must(t, majority[0].Start())
	awaitConflict(t, c)

	testenv.Must(t, majority[1].Start())
	awaitReported(t, majority, third)
	checkRestoreFrom(t, c, third)
}

// TestStaleMajorityTakesBackARebuiltMember gives up the history of the current member. The leader that has refused it keeps running.
func TestStaleMajorityTakesBackARebuiltMember(t *testing.T) {
	t.Parallel()
	c := outrun(t, row{})
	third := c.Members[2]
	testenv.Must(t, third.Start())
	awaitConflict(t, c)

	third.Stop()
	harness.RemoveAll(t, harness.StoreFile(third))
	harness.StartReady(t, third, "--rebuild-from-peers")
	harness.WantKeys(t, harness.NewClient(t, third.ClientURL), "since/19", 1)
}

// outrun returns two stale members that run, and whose logs no longer reach back to their copies, and a current one that is stopped.
func outrun(t *testing.T, r row) *cluster.Cluster {
	t.Helper()
	r.origin, r.data = listed, [3]data{stale, stale, current}
	c := prepare(t, r)
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--snapshot-catchup-entries=1")
	}

	majority := c.Members[:2]
	harness.StartAll(t, majority...)
	putMany(t, majority[0], "since/", 20)
	for _, m := range majority {
		m.Stop() // it flushes its store
	}
	harness.StartAll(t, majority...)
	return c
}

func awaitConflict(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	harness.Await(t, "no member finds a conflict", func() bool {
		return slices.ContainsFunc(c.Members, func(m *cluster.Member) bool { return strings.Contains(harness.LogOf(t, m), "histories") })
	})
}

// awaitReported waits until status names the current member, and checks that the stale ones serve their own history.
func awaitReported(t *testing.T, majority []*cluster.Member, third *cluster.Member) {
	t.Helper()
	harness.AwaitEvery(t, 200*time.Millisecond, "status does not report "+third.Name, func() bool {
		status := harness.Command(t, harness.Coordctl, "--endpoints", majority[0].ClientURL, "--command-timeout", "3s", "status", "members")
		out, err := status.Output()
		return err != nil && strings.Contains(string(out), "Member "+third.Name) &&
			strings.Contains(string(out), "#members-have-started-from-older-copies")
	})
	for _, m := range majority {
		client := harness.NewClient(t, m.ClientURL)
		harness.Put(t, client, "served", "")
		harness.WantKeys(t, client, "since/19", 1)
	}
}

// checkRestoreFrom restores the cluster from the store of the current member, which must still have its later write.
func checkRestoreFrom(t *testing.T, c *cluster.Cluster, third *cluster.Member) {
	t.Helper()
	third.Stop()
	c.Kill()
	store := filepath.Join(t.TempDir(), "db")
	testenv.Must(t, os.Rename(harness.StoreFile(third), store))

	harness.Restore(t, harness.Coordctl, store, c, c.Members, "--skip-hash-check", "--initial-cluster-token", "restored")
	harness.StartAll(t, c.Members...)
	harness.WantKeys(t, harness.NewClient(t, c.Members[0].ClientURL), "new", 1)
}

func putMany(t *testing.T, m *cluster.Member, prefix string, count int) {
	t.Helper()
	client := harness.NewClient(t, m.ClientURL)
	for i := range count {
		harness.Put(t, client, fmt.Sprint(prefix, i), "")
	}
}
