package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/kvcore/lease"
)

// wantCheckpoints compares the due checkpoints and ends their proposal. applied says
// whether it succeeds.
func wantCheckpoints(t *testing.T, tab *lease.Table, seconds int, applied bool, want ...lease.Lease) {
	t.Helper()
	got := tab.Checkpoints(after(seconds), 9)
	if !slices.Equal(got, want) {
		t.Errorf("checkpoints after %d s: %+v, want %+v", seconds, got, want)
	}
	if applied {
		for _, l := range got {
			tab.SetRemaining(l.ID, l.Life, l.RemainingSeconds)
		}
	}
	tab.Checkpointed()
}

func TestCheckpointsComeAtHalves(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 100, 2: 3600, 3: 3})
	tab.Promote(epoch, 1)
	wantCheckpoints(t, tab, 49, true)
	wantCheckpoints(t, tab, 50, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 50})
	wantCheckpoints(t, tab, 74, true)
	wantCheckpoints(t, tab, 75, false, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 25})
	wantCheckpoints(t, tab, 80, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 20}) // the last one failed
	wantCheckpoints(t, tab, 97, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 3})
	wantCheckpoints(t, tab, 99, true) // the recorded time is below minRecorded
	wantDue(t, tab, 100, 9, 3, 1)
	wantCheckpoints(t, tab, 299, true)
	wantCheckpoints(t, tab, 300, true, lease.Lease{ID: 2, TTLSeconds: 3600, RemainingSeconds: 3300})
	wantCheckpoints(t, tab, 600, true, lease.Lease{ID: 2, TTLSeconds: 3600, RemainingSeconds: 3000})
}

func TestNextLeaderContinuesFromTheCheckpoint(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 100})
	tab.Promote(epoch, 1)
	wantCheckpoints(t, tab, 60, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 40})
	tab.Demote()
	tab.Promote(after(61), 1)
	if left, err := tab.Remaining(1, after(61)); left != 40*time.Second || err != nil {
		t.Errorf("Remaining = %v, %v, want 40s", left, err)
	}
	wantCheckpoints(t, tab, 80, true)
	wantCheckpoints(t, tab, 81, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 20})
	wantDue(t, tab, 100, 9)
	wantDue(t, tab, 101, 9, 1)
}

// TestKeptAliveLeaseNeedsNoCheckpoint checks that a lease renewed three times per TTL
// causes no log entries.
func TestKeptAliveLeaseNeedsNoCheckpoint(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 30})
	tab.Promote(epoch, 1)
	for s := 10; s < 10_000; s += 10 {
		wantCheckpoints(t, tab, s, true)
		if _, err := tab.Renew(1, after(s)); err != nil {
			t.Fatal(err)
		}
		if _, shortened, _ := tab.Shortened(1); shortened {
			t.Fatal("the lease is shortened without a checkpoint")
		}
	}
	wantCheckpoints(t, tab, 9990+15, true, lease.Lease{ID: 1, TTLSeconds: 30, RemainingSeconds: 15})
}

// TestRenewedLeaseIsShortenedUntilRestored checks that a renewed lease is shortened until
// the log records its whole TTL again.
func TestRenewedLeaseIsShortenedUntilRestored(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 100})
	tab.Promote(epoch, 1)
	checkpoint := tab.Checkpoints(after(60), 9)
	if len(checkpoint) != 1 {
		t.Fatalf("checkpoints %v", checkpoint)
	}
	if _, err := tab.Renew(1, after(61)); err != nil {
		t.Fatal(err)
	}
	_, shortened, proposing := tab.Shortened(1)
	if !shortened || proposing == nil {
		t.Fatalf("while a checkpoint is proposed: shortened %t, proposing %v", shortened, proposing)
	}
	tab.Checkpointed() // it failed, but may still be applied
	<-proposing
	number, shortened, proposing := tab.Shortened(1)
	if !shortened || proposing != nil {
		t.Fatalf("after a failed proposal: shortened %t, proposing %v", shortened, proposing)
	}
	tab.SetRemaining(1, 0, 40) // the failed proposal is applied after all
	tab.Restored(1, number)
	if _, shortened, _ = tab.Shortened(1); !shortened {
		t.Fatal("the lease is restored, but the log has a checkpoint")
	}
	tab.SetRemaining(1, 0, 0)
	tab.Restored(1, number)
	if _, shortened, _ = tab.Shortened(1); shortened {
		t.Fatal("the lease is shortened, but the log has its whole TTL")
	}
	tab.Demote()
	tab.Promote(after(70), 1)
	wantDue(t, tab, 169, 9)
	wantDue(t, tab, 170, 9, 1)
}

// A lease that is renewed while its checkpoint is proposed needs one checkpoint at the next half, not two.
func TestRenewedWhileItsCheckpointIsProposed(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 100})
	tab.Promote(epoch, 1)
	if due := tab.Checkpoints(after(50), 9); len(due) != 1 {
		t.Fatalf("checkpoints %v", due)
	}
	if _, err := tab.Renew(1, after(50)); err != nil {
		t.Fatal(err)
	}
	tab.SetRemaining(1, 0, 50)
	tab.Checkpointed()
	wantCheckpoints(t, tab, 99, true)
	wantCheckpoints(t, tab, 149, true, lease.Lease{ID: 1, TTLSeconds: 100, RemainingSeconds: 1})
}

// TestRestoredTooLate checks that Restored has no effect if another checkpoint was
// proposed in the meantime.
func TestRestoredTooLate(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 100})
	tab.Promote(epoch, 1)
	tab.Checkpoints(after(60), 9)
	tab.Checkpointed()
	number, _, _ := tab.Shortened(1)
	tab.Checkpoints(after(61), 9) // another checkpoint
	tab.SetRemaining(1, 0, 0)
	tab.Restored(1, number)
	if _, shortened, _ := tab.Shortened(1); !shortened {
		t.Error("the lease is restored before the second checkpoint was applied")
	}
}

func TestCheckpointOutOfRange(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	for _, seconds := range []int64{-5, 0, 10, 1 << 62} {
		if l, ok := tab.SetRemaining(1, 0, seconds); !ok || l.RemainingSeconds != 0 {
			t.Errorf("checkpoint of %d s: %+v, %t", seconds, l, ok)
		}
	}
	if _, ok := tab.SetRemaining(2, 0, 5); ok {
		t.Error("Checkpoint accepted a lease that does not exist")
	}
}

// TestCheckpointOfAnotherLife checks that proposals for a lease do not affect a later
// lease with the same ID.
func TestCheckpointOfAnotherLife(t *testing.T) {
	tab := lease.NewTable()
	tab.Promote(epoch, 1)
	grantLife(t, tab, 5)
	tab.Due(epoch, 9)
	proposed := tab.Checkpoints(after(60), 9)
	if len(proposed) != 1 || proposed[0].Life != 5 {
		t.Fatalf("checkpoints %+v", proposed)
	}
	number, _, _ := tab.Shortened(1)

	tab.Revoke(1)
	grantLife(t, tab, 7)
	if l, ok := tab.SetRemaining(1, 5, 40); ok {
		t.Errorf("Checkpoint accepted the life of an earlier lease: %+v", l)
	}
	tab.Due(after(60), 9)
	tab.Checkpoints(after(110), 9)
	tab.Restored(1, number)
	if _, shortened, _ := tab.Shortened(1); !shortened {
		t.Error("Restored for an earlier lease restored the new lease")
	}
	if l, ok := tab.SetRemaining(1, 7, 30); !ok || l.RemainingSeconds != 30 {
		t.Errorf("checkpoint with the life of the lease: %+v, %t", l, ok)
	}
	if l, ok := tab.SetRemaining(1, 0, 20); !ok || l.RemainingSeconds != 20 {
		t.Errorf("checkpoint from an old log without lives: %+v, %t", l, ok)
	}
}

func grantLife(t *testing.T, tab *lease.Table, life uint64) {
	t.Helper()
	if err := tab.Grant(lease.Lease{ID: 1, TTLSeconds: 100, Life: life}); err != nil {
		t.Fatal(err)
	}
}
