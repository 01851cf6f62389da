package lease_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/kvcore/lease"
)

var epoch = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)

// after returns the time some seconds after epoch.
func after(seconds int) time.Time { return epoch.Add(time.Duration(seconds) * time.Second) }

func table(t *testing.T, ttls map[lease.ID]int64) *lease.Table {
	t.Helper()
	tab := lease.NewTable()
	for id, ttl := range ttls {
		if err := tab.Grant(lease.Lease{ID: id, TTLSeconds: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	return tab
}

func wantDue(t *testing.T, tab *lease.Table, seconds, limit int, want ...lease.ID) {
	t.Helper()
	var got []lease.ID
	for _, l := range tab.Due(after(seconds), limit) {
		got = append(got, l.ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("due after %d s: %v, want %v", seconds, got, want)
	}
}

func TestOvertakenRenewalKeepsTheLaterDeadline(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	tab.Promote(epoch, 1)
	for _, seconds := range []int{5, 3} {
		if _, err := tab.Renew(1, after(seconds)); err != nil {
			t.Fatal(err)
		}
	}
	wantDue(t, tab, 14, 1)
	wantDue(t, tab, 15, 1, 1)
}

func TestKeysHaveOneLease(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10, 2: 10})
	if err := tab.Grant(lease.Lease{ID: 1, TTLSeconds: 5}); !errors.Is(err, lease.ErrExists) {
		t.Errorf("second Grant of a lease: %v, want ErrExists", err)
	}
	if tab.Attach(3, []byte("a")); len(tab.Keys(3)) > 0 {
		t.Error("a key was attached to a missing lease")
	}
	for _, key := range []string{"c", "a", "b", "d"} {
		tab.Attach(1, []byte(key))
	}
	tab.Attach(2, []byte("b"))
	tab.Attach(0, []byte("d"))
	if got := tab.Keys(1); !slices.Equal(got, []string{"a", "c"}) {
		t.Errorf("Keys = %q", got)
	}
	if got := leaseOf(tab, "b"); got != 2 {
		t.Errorf("key b belongs to lease %d, want 2", got)
	}
	keys, ok := tab.Revoke(1)
	if !ok || !slices.Equal(keys, []string{"a", "c"}) {
		t.Errorf("Revoke = %q, %t, want keys a and c", keys, ok)
	}
	if leaseOf(tab, "a") != 0 {
		t.Error("a key is still attached to a revoked lease")
	}
	if _, ok := tab.Revoke(1); ok {
		t.Error("a second Revoke succeeded")
	}
}

func TestDueReturnsALeaseOnce(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10, 2: 20, 3: 15})
	wantDue(t, tab, 100, 9) // the table is a follower's
	tab.Promote(epoch, 1)
	wantDue(t, tab, 9, 9)
	wantDue(t, tab, 10, 9, 1)
	wantDue(t, tab, 20, 1, 3)
	wantDue(t, tab, 20, 9, 2)
	wantDue(t, tab, 99, 9)
	if _, err := tab.Renew(1, after(11)); !errors.Is(err, lease.ErrNotFound) {
		t.Errorf("Renew of a lease that Due returned: %v, want ErrNotFound", err)
	}
	tab.Demote()
	tab.Promote(after(100), 1) // new term: leases that were not revoked start again
	wantDue(t, tab, 110, 9, 1)
}

func TestRenewGivesTheWholeTTL(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	if _, err := tab.Renew(1, epoch); !errors.Is(err, lease.ErrNotPromoted) {
		t.Errorf("Renew on a follower: %v, want ErrNotPromoted", err)
	}
	tab.Promote(epoch, 1)
	if ttl, err := tab.Renew(1, after(9)); ttl != 10 || err != nil {
		t.Errorf("Renew = %d, %v, want 10", ttl, err)
	}
	wantDue(t, tab, 18, 9)
	if left, err := tab.Remaining(1, after(15)); left != 4*time.Second || err != nil {
		t.Errorf("Remaining = %v, %v", left, err)
	}
	if next, ok := tab.NextDeadline(); !ok || !next.Equal(after(19)) {
		t.Errorf("NextDeadline = %v, %t", next, ok)
	}
	if _, err := tab.Renew(2, epoch); !errors.Is(err, lease.ErrNotFound) {
		t.Errorf("Renew of a missing lease: %v, want ErrNotFound", err)
	}
	wantDue(t, tab, 19, 9, 1)
}

// TestGrantedLeaseBeginsAtNextDue checks that the TTL of a lease granted during a term
// begins at the next call of Due.
func TestGrantedLeaseBeginsAtNextDue(t *testing.T) {
	tab := lease.NewTable()
	tab.Promote(epoch, 1)
	if err := tab.Grant(lease.Lease{ID: 1, TTLSeconds: 10}); err != nil {
		t.Fatal(err)
	}
	if left, err := tab.Remaining(1, after(5)); left != 10*time.Second || err != nil {
		t.Errorf("Remaining = %v, %v", left, err)
	}
	if next, ok := tab.NextDeadline(); !ok || !next.IsZero() {
		t.Errorf("NextDeadline = %v, %t", next, ok)
	}
	wantDue(t, tab, 7, 9)
	wantDue(t, tab, 16, 9)
	wantDue(t, tab, 17, 9, 1)
}

// TestGrantAgain checks that a lease that is revoked and granted again has a new
// deadline.
func TestGrantAgain(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	tab.Promote(epoch, 1)
	tab.Revoke(1)
	if err := tab.Grant(lease.Lease{ID: 1, TTLSeconds: 20}); err != nil {
		t.Fatal(err)
	}
	wantDue(t, tab, 0, 9)
	wantDue(t, tab, 10, 9)
	wantDue(t, tab, 20, 9, 1)
}

func TestNewLeaderStartsOver(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	tab.Promote(epoch, 1)
	tab.Demote()
	wantDue(t, tab, 50, 9)
	if _, ok := tab.NextDeadline(); ok {
		t.Error("a follower has a deadline")
	}
	tab.Promote(after(50), 1)
	wantDue(t, tab, 59, 9)
	wantDue(t, tab, 60, 9, 1)
	tab.Demote()
	tab.Promote(after(60), 1) // a lease that Due returned but nobody revoked starts again
	wantDue(t, tab, 69, 9)
	wantDue(t, tab, 70, 9, 1)
}

func TestResetKeepsLeading(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10})
	tab.Promote(epoch, 1)
	tab.Reset([]lease.Lease{{ID: 2, TTLSeconds: 30}}, map[string]lease.ID{"k": 2, "stray": 9})
	if got := tab.List(); !slices.Equal(got, []lease.ID{2}) {
		t.Errorf("List = %v", got)
	}
	if got := tab.Keys(2); !slices.Equal(got, []string{"k"}) {
		t.Errorf("Keys = %q", got)
	}
	wantDue(t, tab, 5, 9)
	wantDue(t, tab, 35, 9, 2)
}

func TestProlongExtendsDeadlines(t *testing.T) {
	tab := table(t, map[lease.ID]int64{1: 10, 2: 100, 3: 20})
	tab.Promote(epoch, 1)
	wantDue(t, tab, 10, 9, 1) // returned by Due: Prolong does not extend it
	if _, err := tab.Renew(3, after(11)); err != nil {
		t.Fatal(err)
	}
	tab.Prolong(after(11), time.Second)
	if _, err := tab.Renew(1, after(11)); !errors.Is(err, lease.ErrNotFound) {
		t.Errorf("Renew of a lease that Due returned: %v, want ErrNotFound", err)
	}
	tab.Prolong(after(20), 2*time.Second) // not renewed since: adds only the lost time
	wantDue(t, tab, 33, 9)
	wantDue(t, tab, 34, 9, 3) // renewed at 11 until 31, then extended by 1 s and 2 s
	wantDue(t, tab, 112, 9)
	wantDue(t, tab, 113, 9, 2)
}

// TestOrphansWaitForTheirLease checks that a key attached to a missing lease belongs to
// it as soon as it is granted, as on a member that loads its store then.
func TestOrphansWaitForTheirLease(t *testing.T) {
	tab := lease.NewTable()
	tab.Reset(nil, map[string]lease.ID{"a": 9, "b": 9, "c": 9, "d": 8})
	if got := tab.List(); len(got) > 0 {
		t.Errorf("List = %v", got)
	}
	tab.Attach(9, []byte("e"))
	if err := tab.Grant(lease.Lease{ID: 1, TTLSeconds: 10}); err != nil {
		t.Fatal(err)
	}
	tab.Attach(0, []byte("a"))
	tab.Attach(1, []byte("b"))
	if got := tab.Keys(9); !slices.Equal(got, []string{"c"}) {
		t.Errorf("Keys of missing lease 9 = %q, want c", got)
	}
	for _, want := range [][]string{{"c"}, nil} { // no key waits for the second grant
		if err := tab.Grant(lease.Lease{ID: 9, TTLSeconds: 10}); err != nil {
			t.Fatal(err)
		}
		if got, _ := tab.Revoke(9); !slices.Equal(got, want) {
			t.Errorf("Revoke = %q, want %q", got, want)
		}
	}
	if got := leaseOf(tab, "c"); got != 0 {
		t.Errorf("key c belongs to lease %d, want none", got)
	}
	if got := leaseOf(tab, "d"); got != 8 {
		t.Errorf("key d belongs to lease %d, want 8", got)
	}
}

// leaseOf returns the lease, of those below 10, that a key is attached to.
func leaseOf(tab *lease.Table, key string) lease.ID {
	for id := range lease.ID(10) {
		if slices.Contains(tab.Keys(id), key) {
			return id
		}
	}
	return 0
}
