//go:build long

package operations

import (
	"strings"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// anonymousMiB returns the memory of a member that the kernel cannot take back.
func anonymousMiB(t *testing.T, m *cluster.Member) uint64 {
	t.Helper()
	process, err := procfs.NewProc(m.PID())
	testenv.Must(t, err)
	status, err := process.NewStatus()
	testenv.Must(t, err)
	return status.RssAnon >> 20
}

// TestMemoryFollowsTheData writes more than the memory limit to one key. A member and its observer stay below the limit, and are
// small again after the load. So is the member after a start that has read the whole log.
func TestMemoryFollowsTheData(t *testing.T) {
	t.Parallel()
	const limitMiB, smallMiB, flag = 64, 28, "--memory-limit=64MiB"
	c := harness.StartCluster(t, 1, flag)
	member := c.Members[0]
	both := []*cluster.Member{member, harness.StartObserver(t, c, flag, "--data-dir", t.TempDir())}
	client, value := harness.NewClient(t, c.Endpoints()...), strings.Repeat("v", 500_000)
	for range 150 {
		harness.Put(t, client, "k", value)
		for _, m := range both {
			if used := anonymousMiB(t, m); used > limitMiB {
				t.Fatalf("%s uses %d MiB with %s", m.Name, used, flag)
			}
		}
	}
	for _, m := range both {
		harness.Await(t, m.Name+" keeps its memory after the load", func() bool { return anonymousMiB(t, m) < smallMiB })
	}
	member.Kill()
	harness.StartReady(t, member)
	harness.Await(t, "the member keeps the memory of its start", func() bool { return anonymousMiB(t, member) < smallMiB })
}
