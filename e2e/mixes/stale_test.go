//go:build long

package mixes

import (
	"fmt"
	"os"
	"path/filepath"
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

			third.Stop()
			c.Kill()
			store := filepath.Join(t.TempDir(), "db")
			testenv.Must(t, os.Rename(filepath.Join(third.DataDir, "member", "snap", "db"), store))
			harness.Restore(t, harness.Coordctl, store, c, c.Members, "--skip-hash-check", "--initial-cluster-token", "restored")
			harness.StartAll(t, c.Members...)
			harness.WantKeys(t, harness.NewClient(t, majority[0].ClientURL), "new", 1)
		})
	}
}

func putMany(t *testing.T, m *cluster.Member, prefix string, count int) {
	t.Helper()
	client := harness.NewClient(t, m.ClientURL)
	for i := range count {
		harness.Put(t, client, fmt.Sprint(prefix, i), "")
	}
}
