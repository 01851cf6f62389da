//go:build long

package maintenance

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestPlanNamesTooSmallQuota: the leader knows the quota of an observer, and says that it must grow.
func TestPlanNamesTooSmallQuota(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 1, Join: 1, Plain: true})
	joiner, err := c.Joiner()
	testenv.Must(t, err)
	harness.KillOnCleanup(t, joiner)
	harness.StartReady(t, joiner, "--quota-backend-bytes", "1000")
	harness.Await(t, "coordctl member plan does not name the quota", func() bool {
		plan := harness.MustRun(t, harness.Coordctl, "--endpoints", c.Members[0].ClientURL, "--command-timeout", "1m", "member", "plan")
		return strings.Contains(plan, "needs a larger --quota-backend-bytes")
	})
}

// TestFreePagesOfANewVoterRaiseNoAlarm: the file of an observer has no quota, and 'defrag --cluster' leaves it out. The
// cluster has no retention, so an alarm would stay.
func TestFreePagesOfANewVoterRaiseNoAlarm(t *testing.T) {
	const quota = 16 << 20
	r := startFixture(t)
	old, stays := r.Members[0], r.Members[1]
	client := r.connect(stays)
	spare := r.join("--quota-backend-bytes", strconv.Itoa(quota))
	r.await(func() error { return r.ready(spare) })
	awaitSize := func(want string, is func(*clientv3.StatusResponse) bool) {
		t.Helper()
		r.await(func() error {
			status, err := client.Status(r.ctx, spare.ClientURL)
			if err == nil && !is(status) {
				return fmt.Errorf("the store has %d bytes, %d in use; want %s", status.DbSize, status.DbSizeInUse, want)
			}
			return err
		})
	}
	put := func(value string) (revision int64) {
		t.Helper()
		r.await(func() error {
			response, err := client.Put(r.ctx, "k", value)
			if errors.Is(err, rpctypes.ErrNoSpace) {
				t.Fatal(err)
			}
			revision = (*pb.PutResponse)(response).GetHeader().GetRevision()
			return err
		})
		return revision
	}
	for range 24 {
		put(strings.Repeat("v", 1<<20))
	}
	awaitSize("more than the quota", func(s *clientv3.StatusResponse) bool { return s.DbSize > quota })
	r.succeeds(stays, fmt.Sprint("compact --physical ", put("small")))
	awaitSize("little in use", func(s *clientv3.StatusResponse) bool {
		put("small") // a flush frees the pages
		return s.DbSizeInUse < quota/2
	})

	r.succeeds(stays, "member retire "+old.Name, "may stop")
	awaitSize("a defragmented file", func(s *clientv3.StatusResponse) bool {
		put("small")
		return s.DbSize < quota/2
	})
	r.succeeds(spare, "put k small")
	if log := harness.LogOf(t, spare); strings.Contains(log, "NOSPACE") {
		t.Errorf("the new voter has raised the alarm:\n%s", log)
	}
}
