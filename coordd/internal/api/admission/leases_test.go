package admission

import (
	"testing"

	"github.com/coordd/coordd/kvcore/lease"
)

// TestLeasesOfOtherMembersCount checks that a client cannot get as many leases from each member: all members store them.
func TestLeasesOfOtherMembersCount(t *testing.T) {
	all, got := lease.NewTable(), 0
	grant := func() {
		if err := all.Grant(lease.Lease{ID: lease.ID(all.Len() + 1)}); err != nil {
			t.Fatal(err)
		}
	}
	for range 8 {
		grant()
	}
	for here := (&LeaseCounter{limiter: &ClientLimiter{Total: 8}, leases: all}); here.Reserve("10.0.0.1"); got++ {
		grant()
	}
	if got != 2 {
		t.Errorf("a client got %d more leases from a member whose cluster has all 8, want 2 of the 4 in reserve", got)
	}
}
