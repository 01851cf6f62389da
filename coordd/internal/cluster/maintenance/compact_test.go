package maintenance

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/recipes/retry"
)

func TestRetention(t *testing.T) {
	for _, c := range []struct {
		mode, retention string
		interval        time.Duration // 0: no policy
		fails           bool
	}{
		{Periodic, "0", 0, false},
		{Revision, "0", 0, false},
		{Periodic, "0s", 0, false},
		{Periodic, "1", 6 * time.Minute, false},
		{Periodic, "24", 6 * time.Minute, false},
		{Periodic, "90m", 6 * time.Minute, false},
		{Periodic, "10m", time.Minute, false},
		{Periodic, "5s", 500 * time.Millisecond, false},
		{Revision, "1000", 5 * time.Minute, false},
		{Revision, "10k", 5 * time.Minute, false},
		{Revision, "1.000", 0, true},
		{Periodic, "-1", 0, true},
		{Periodic, "-5m", 0, true},
		{Periodic, "1ns", 0, true},
		{Periodic, "9999999999", 0, true},
		{Periodic, "x", 0, true},
		{Revision, "10m", 0, true},
		{Revision, "-3", 0, true},
		{"hourly", "1", 0, true},
		{"", "0", 0, true},
	} {
		p, err := NewCompactionPolicy(c.mode, c.retention)
		if (err != nil) != c.fails || (p != nil) != (c.interval > 0) || p != nil && p.interval != c.interval {
			t.Errorf("%s %q: %#v, %v", c.mode, c.retention, p, err)
		}
	}
}

func policy(t *testing.T, mode, retention string) *CompactionPolicy {
	t.Helper()
	p, err := NewCompactionPolicy(mode, retention)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestPeriodicCompaction writes once a minute. Each compaction keeps the history of one period, also the first one after
// a restart.
func TestPeriodicCompaction(t *testing.T) {
	const h = time.Hour
	for _, period := range []time.Duration{h / 2, h, 24 * h} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			begun := time.Now()
			start(t, func(ctx context.Context) {
				for retry.Sleep(ctx, time.Minute) {
					n.mustApply(t, &pb.PutRequest{Key: []byte("a")})
				}
			})
			time.Sleep(time.Second) // so that no put happens at the same time as a check
			run := func(length time.Duration) {
				ctx, cancel := context.WithTimeout(t.Context(), length)
				defer cancel()
				new(n.member()).Compact(ctx, policy(t, Periodic, period.String()))
			}
			run(period + 3*h)
			compacted := len(proposals[*pb.CompactionRequest](n))
			if want := int(3 * h / cycle(period)); compacted < want || compacted > want+1 {
				t.Errorf("period %s: %d compactions in %s, want %d", period, compacted, time.Since(begun), want)
			}
			run(0) // a restart, and one look
			all := proposals[*pb.CompactionRequest](n)
			kept := time.Duration(n.store.Revision()-all[len(all)-1].Revision) * time.Minute
			if len(all) != compacted+1 || kept != period {
				t.Errorf("period %s: after a restart, %d compactions, and a history of %s", period, len(all)-compacted, kept)
			}
		})
	}
}

func TestCompactionByRevision(t *testing.T) {
	p := policy(t, Revision, "100")
	for _, c := range []struct {
		current int64
		want    bool
	}{{50, false}, {100, false}, {101, true}, {350, true}, {350, false}} {
		revision := c.current - p.keep
		if got := p.due(time.Time{}, revision); got != c.want {
			t.Errorf("current revision %d: compact at %d: %t, want %t", c.current, revision, got, c.want)
		}
		if c.want {
			p.compacted = revision
		}
	}
}

// TestOnlyTheLeaderCompacts checks that a follower does not compact, that a new leader compacts at
// once, that failed compactions are repeated, and that compactions by others count.
func TestOnlyTheLeaderCompacts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.lead(2, 1)
		n.refuse = failures(1, raftnode.ErrTimeout)
		start(t, func(ctx context.Context) {
			for retry.Sleep(ctx, time.Second) {
				n.mustApply(t, &pb.PutRequest{Key: []byte("a")})
			}
		})
		time.Sleep(time.Second / 2) // so that no put happens at the same time as a check
		start(t, func(ctx context.Context) { new(n.member()).Compact(ctx, policy(t, Periodic, "100s")) })
		expect := func(after time.Duration, want ...int64) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			var at []int64
			for _, r := range proposals[*pb.CompactionRequest](n) {
				at = append(at, r.Revision)
			}
			if !slices.Equal(at, want) {
				t.Fatalf("compacted at %v, want %v", at, want)
			}
		}
		expect(205 * time.Second)
		n.lead(self, 2)
		expect(20*time.Second, 111, 121)
		n.mustApply(t, &pb.CompactionRequest{Revision: 222})
		expect(100*time.Second, 111, 121)
		expect(100*time.Second, 111, 121, 231)
	})
}
