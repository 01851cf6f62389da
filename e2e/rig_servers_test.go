package e2e

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// startCluster runs a cluster of coordd processes until the test ends.
func startCluster(t *testing.T, size int, flags ...string) *cluster.Cluster {
	t.Helper()
	return startSpec(t, cluster.Spec{Size: size, Flags: flags})
}

// startSpec is startCluster with the settings of [plan].
func startSpec(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	if spec.Program != etcd {
		spec.Flags = append([]string{"--chain-check-time", "500ms"}, spec.Flags...)
	}
	c := plan(t, spec)
	startAll(t, c.Members...)
	must(t, c.EnableUsers(within(t, patience)))
	return c
}

// startBoth starts coordd and etcd without users, and returns their client URLs.
func startBoth(t *testing.T, spec cluster.Spec) (ours, theirs string) {
	t.Helper()
	spec.NoUsers = true
	ours = startSpec(t, spec).Members[0].ClientURL
	spec.Program = etcd
	return ours, startSpec(t, spec).Members[0].ClientURL
}

// plan returns a cluster that is not started yet. By default it has one member, of coordd.
func plan(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	spec.Program, spec.Size, spec.Dir = program(t, cmp.Or(spec.Program, coordd)), max(spec.Size, 1), t.TempDir()
	c, err := cluster.Plan(spec)
	must(t, err)
	for _, m := range c.Members {
		adopt(t, m)
	}
	return c
}

// adopt kills a server when the test ends. If the test has failed, it prints the end of the log.
func adopt(t *testing.T, m *cluster.Member) {
	t.Cleanup(func() {
		if m.Kill(); t.Failed() && m.Started() {
			log := read(t, m.LogFile)
			t.Logf("log of %s:\n%s", m.Name, log[max(0, len(log)-4096):])
		}
	})
}

// startReady starts a server, with additional flags for this start, and waits until it serves.
func startReady(t *testing.T, m *cluster.Member, flags ...string) {
	t.Helper()
	must(t, m.Start(flags...))
	must(t, m.AwaitReady(within(t, patience)))
}

// startAll is startReady for members that need each other for a quorum.
func startAll(t *testing.T, members ...*cluster.Member) {
	t.Helper()
	for _, m := range members {
		must(t, m.Start())
	}
	for _, m := range members {
		must(t, m.AwaitReady(within(t, patience)))
	}
}

// splitLeader waits for a leader, and returns it and the other members.
func splitLeader(t *testing.T, c *cluster.Cluster) (leader *cluster.Member, followers []*cluster.Member) {
	t.Helper()
	leader, err := c.Leader(within(t, patience), newClient(t, c.Endpoints()...))
	must(t, err)
	for _, m := range c.Members {
		if m != leader {
			followers = append(followers, m)
		}
	}
	return leader, followers
}

func storeOf(m *cluster.Member) string { return filepath.Join(m.DataDir, "member", "snap", "db") }

// logOf returns what a server has logged since its last start.
func logOf(t *testing.T, m *cluster.Member) string {
	t.Helper()
	log, err := m.Output()
	must(t, err)
	return log
}

// awaitLog waits until a server has logged a text since its last start.
func awaitLog(t *testing.T, m *cluster.Member, text string) {
	t.Helper()
	await(t, fmt.Sprintf("no %q in the log of %s", text, m.Name), func() bool { return strings.Contains(logOf(t, m), text) })
}

// expectExit waits until a server has ended by itself. Its exit code must be 1, and it must have logged the texts.
func expectExit(t *testing.T, m *cluster.Member, texts ...string) {
	t.Helper()
	select {
	case <-m.Exited():
	case <-within(t, patience).Done():
		t.Fatalf("%s still runs, want its exit with %q", m.Name, texts)
	}
	if log := logOf(t, m); m.ExitCode() != 1 || !containsAll(log, texts) || strings.Contains(log, "panic") {
		t.Errorf("%s ended with exit code %d, want 1 and %q in\n%s", m.Name, m.ExitCode(), texts, log[max(0, len(log)-1000):])
	}
}

// expectRefusal starts a server that must end and say why.
func expectRefusal(t *testing.T, m *cluster.Member, texts ...string) {
	t.Helper()
	must(t, m.Start())
	expectExit(t, m, texts...)
}

// checkLog reports errors and panics in a member's log, except for expected ones. A line that is not JSON comes from
// a panic.
func checkLog(t *testing.T, m *cluster.Member, expected ...string) {
	t.Helper()
	for line := range strings.Lines(string(read(t, m.LogFile))) {
		bad := strings.Contains(line, `"level":"ERROR"`) || !strings.HasPrefix(line, "{")
		if bad && !slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(line, text) }) {
			t.Errorf("the log of %s has an error: %s", m.Name, line)
		}
	}
}

// checkHashes compares the members' stores at one revision, and their chains.
func checkHashes(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	client := newClient(t, c.Endpoints()...)
	revision := get(t, client, "x").Header.Revision
	want := hashOf(t, client, c.Members[0], revision)
	for _, m := range c.Members[1:] {
		if got := hashOf(t, client, m, revision); got != want {
			t.Errorf("%s has hash %08x at revision %d, %s has %08x", m.Name, got, revision, c.Members[0].Name, want)
		}
	}
	checkChains(t, c, client)
}

// hashOf returns a member's hash at a revision, once the member has reached it.
func hashOf(t *testing.T, client *clientv3.Client, m *cluster.Member, revision int64) uint32 {
	t.Helper()
	return repeated(t, func(ctx context.Context) (*clientv3.HashKVResponse, error) {
		return client.HashKV(ctx, m.ClientURL, revision)
	}, rpctypes.ErrFutureRev).Hash
}

// agreedIndex matches the last index at which a member, as the leader, found all chains equal.
var agreedIndex = regexp.MustCompile(`(?m)^coordd_chain_agreed_index (.+)$`)

// checkChains waits until the leader has compared the chains of all members at their present applied index. There
// must be no alarm.
func checkChains(t *testing.T, c *cluster.Cluster, client *clientv3.Client) {
	t.Helper()
	var applied uint64
	for _, m := range c.Members {
		applied = max(applied, statusOf(t, client, m).RaftAppliedIndex)
	}
	awaitEvery(t, 250*time.Millisecond, "the leader does not find that all members' chains are equal", func() bool {
		return slices.ContainsFunc(c.Members, func(m *cluster.Member) bool {
			value := agreedIndex.FindStringSubmatch(scrape(t, m.ClientURL))
			if value == nil {
				t.Fatal("the metrics have no coordd_chain_agreed_index")
			}
			index, err := strconv.ParseFloat(value[1], 64)
			must(t, err)
			return uint64(index) >= applied
		})
	})
	if list := repeated(t, client.AlarmList); len(list.Alarms) > 0 {
		t.Errorf("the cluster has the alarms %v", list.Alarms)
	}
}
