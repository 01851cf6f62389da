//go:build long

package maintenance

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

func retentionCommand(m *cluster.Member, args ...string) []string {
	return append([]string{"--endpoints", m.ClientURL, "--command-timeout", "1m", "retention"}, args...)
}

func wantRetention(t *testing.T, m *cluster.Member, want string, args ...string) {
	t.Helper()
	if out := harness.MustRun(t, harness.Coordctl, retentionCommand(m, args...)...); !strings.Contains(out, want) {
		t.Errorf("coordctl retention %v at %s prints %q, want %q", args, m.Name, out, want)
	}
}

// TestFullStoreRecoversByItself fills a cluster of --join with history. It keeps that while the retention is strict. With a
// retention of a day, writes continue without another command.
func TestFullStoreRecoversByItself(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Join: 3, Plain: true, Flags: []string{"--quota-backend-bytes", "8388608"}})
	client := harness.NewClient(t, c.Endpoints()...)
	for _, m := range c.Members {
		wantRetention(t, m, "Retention: 1d\n")
	}
	wantRetention(t, c.Members[0], "Retention: 1d1h\n", "25h")
	first := harness.Put(t, client, "big", "first")
	put := func() error {
		_, err := client.Put(harness.Context(t), "big", strings.Repeat("v", 256<<10))
		return err
	}
	// A defragmentation may make room for a moment: the file grows in large steps.
	harness.Await(t, "the store does not stay full", func() bool {
		for put() == nil {
		}
		full := 0
		for _, m := range c.Members {
			full += strings.Count(harness.LogOf(t, m), `"has_room":false`)
		}
		return full > 0 && errors.Is(put(), rpctypes.ErrNoSpace)
	})
	harness.Await(t, "coordctl retention does not say what the alarm waits for", func() bool {
		return put() != nil && strings.Contains(harness.MustRun(t, harness.Coordctl, retentionCommand(c.Members[0])...), "NOSPACE ends when")
	})
	if got := harness.Get(t, client, "big", clientv3.WithRev(first)); string(got.Kvs[0].Value) != "first" {
		t.Errorf("the full store has %q at revision %d", got.Kvs[0].Value, first)
	}

	wantRetention(t, c.Members[0], "Retention: 1d\n", "1d")
	harness.Await(t, "NOSPACE does not end", func() bool { return put() == nil })
	harness.Await(t, "the history is not compacted", func() bool {
		_, err := client.Get(harness.Context(t), "big", clientv3.WithRev(first))
		return errors.Is(err, rpctypes.ErrCompacted)
	})
	harness.CheckChains(t, c, client)
}
