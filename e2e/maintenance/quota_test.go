package maintenance

import (
	"strings"
	"testing"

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
