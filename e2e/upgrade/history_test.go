//go:build long

package upgrade

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/proto/coordv1"
)

// TestFullStoreHealsAfterTheLastUpgrade fills a store through an undo that the last release serves, and so does not mark.
// Its source must stay while a member or an observer of that release runs.
func TestFullStoreHealsAfterTheLastUpgrade(t *testing.T) {
	t.Parallel()
	for _, last := range []string{"member", "observer"} {
		t.Run(last, func(t *testing.T) {
			t.Parallel()
			quota := []string{"--quota-backend-bytes", "32MiB"}
			c := harness.StartCluster(t, 3, quota...)
			leader, followers := harness.SplitLeader(t, c)
			harness.MustRun(t, harness.Coordctl, "--endpoints", leader.ClientURL, "retention", "1d")
			old := followers[0]
			if last == "observer" {
				old = harness.StartObserver(t, c, quota...)
			}
			harness.RestartWith(t, old, harness.Released)

			const keys = 600 // about 60 % of the quota
			client := harness.NewClient(t, leader.ClientURL)
			var source int64
			for i := range keys {
				source = harness.Put(t, client, "/data/"+strconv.Itoa(i), strings.Repeat("v", 32_000))
			}
			harness.MustRun(t, harness.Coordctl, "--endpoints", leader.ClientURL, "del", "--prefix", "/data/")
			undo := []string{"--endpoints", old.ClientURL, "--command-timeout", "1m", "undo", "/data/", "--prefix", "--rev", strconv.FormatInt(source, 10)}
			out, _ := harness.Command(t, harness.Coordctl, undo...).CombinedOutput() // it may finish before the alarm
			put := func() error {
				_, err := client.Put(harness.Context(t), "other", "")
				return err
			}
			harness.Await(t, "the undo does not fill the store: "+string(out), func() bool { return errors.Is(put(), rpctypes.ErrNoSpace) })

			time.Sleep(3 * time.Second) // the leader decides several times
			harness.WantKeys(t, client, "/data/", keys, clientv3.WithRev(source))
			if text := harness.MustRun(t, harness.Coordctl, "--endpoints", leader.ClientURL, "retention"); !strings.Contains(text, "are upgraded") {
				t.Errorf("coordctl retention does not say what the leader waits for:\n%s", text)
			}

			// The leader looks again after a minute. Its successor does so immediately.
			harness.Upgrade(t, old)
			harness.Upgrade(t, leader)
			harness.Await(t, "the store stays full", func() bool { return put() == nil })
		})
	}
}

// A member that does not answer may only be slow, and still serve an undo.
func TestLeaderRemembersASilentMemberOfTheLastRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	harness.MustRun(t, harness.Coordctl, "--endpoints", leader.ClientURL, "retention", "1d")
	old := followers[0]
	harness.RestartWith(t, old, harness.Released)
	harness.Put(t, harness.NewClient(t, old.ClientURL), "connected", "")
	old.Stop()

	client := coordv1.NewRetentionClient(harness.NewClient(t, leader.ClientURL).ActiveConnection())
	retention := func() *coordv1.RetentionResponse {
		return harness.Retry(t, func(ctx context.Context) (*coordv1.RetentionResponse, error) {
			return client.Get(ctx, &coordv1.GetRetentionRequest{})
		})
	}
	harness.Await(t, "the stopped member still answers", func() bool { return len(retention().GetUnanswered()) > 0 })
	if !retention().GetReach().GetAwaitsUpgrade() {
		t.Error("the leader would compact early")
	}
}
