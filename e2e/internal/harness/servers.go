package harness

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

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// StartCluster runs a cluster of coordd processes until the test ends.
func StartCluster(t *testing.T, size int, flags ...string) *cluster.Cluster {
	t.Helper()
	return StartSpec(t, cluster.Spec{Size: size, Flags: flags})
}

// StartSpec is [StartCluster] with the settings of [Plan].
func StartSpec(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	if spec.Program != Etcd {
		spec.Flags = append([]string{"--chain-check-time", "500ms"}, spec.Flags...)
	}
	c := Plan(t, spec)
	StartAll(t, c.Members...)
	testenv.Must(t, c.EnableUsers(Context(t)))
	return c
}

// StartBoth starts coordd and etcd without users, and returns their client URLs.
func StartBoth(t *testing.T, spec cluster.Spec) (ours, theirs string) {
	t.Helper()
	spec.NoUsers = true
	ours = StartSpec(t, spec).Members[0].ClientURL
	spec.Program = Etcd
	return ours, StartSpec(t, spec).Members[0].ClientURL
}

// Plan returns a cluster that is not started yet. By default it has one member, of coordd.
func Plan(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	spec.Program, spec.Size, spec.Dir = Program(t, cmp.Or(spec.Program, Coordd)), max(spec.Size, 1), t.TempDir()
	c, err := cluster.Plan(spec)
	testenv.Must(t, err)
	for _, m := range c.Members {
		KillOnCleanup(t, m)
	}
	return c
}

// KillOnCleanup kills a server when the test ends. If the test has failed, it prints the end of the log.
func KillOnCleanup(t *testing.T, m *cluster.Member) {
	t.Cleanup(func() {
		m.Kill()
		if t.Failed() && m.Started() {
			log := ReadFile(t, m.LogFile)
			t.Logf("log of %s:\n%s", m.Name, log[max(0, len(log)-4096):])
		}
	})
}

// StartReady starts a server, with additional flags for this start, and waits until it serves.
func StartReady(t *testing.T, m *cluster.Member, flags ...string) {
	t.Helper()
	testenv.Must(t, m.Start(flags...))
	testenv.Must(t, m.AwaitReady(Context(t)))
}

// StartAll is [StartReady] for members that need each other for a quorum.
func StartAll(t *testing.T, members ...*cluster.Member) {
	t.Helper()
	for _, m := range members {
		testenv.Must(t, m.Start())
	}
	for _, m := range members {
		testenv.Must(t, m.AwaitReady(Context(t)))
	}
}

// SplitLeader waits for a leader, and returns it and the other members.
func SplitLeader(t *testing.T, c *cluster.Cluster) (leader *cluster.Member, followers []*cluster.Member) {
	t.Helper()
	leader, err := c.Leader(Context(t), NewClient(t, c.Endpoints()...))
	testenv.Must(t, err)
	for _, m := range c.Members {
		if m != leader {
			followers = append(followers, m)
		}
	}
	return leader, followers
}

// StoreFile returns the path of a member's database file.
func StoreFile(m *cluster.Member) string { return filepath.Join(m.DataDir, "member", "snap", "db") }

// LogOf returns what a server has logged since its last start.
func LogOf(t *testing.T, m *cluster.Member) string {
	t.Helper()
	log, err := m.Output()
	testenv.Must(t, err)
	return log
}

// AwaitLog waits until a server has logged a text since its last start.
func AwaitLog(t *testing.T, m *cluster.Member, text string) {
	t.Helper()
	Await(t, fmt.Sprintf("no %q in the log of %s", text, m.Name), func() bool { return strings.Contains(LogOf(t, m), text) })
}

// ExpectExit waits until a server has ended by itself. Its exit code must be 1, and it must have logged the texts.
func ExpectExit(t *testing.T, m *cluster.Member, texts ...string) {
	t.Helper()
	select {
	case <-m.Exited():
	case <-Context(t).Done():
		t.Fatalf("%s still runs, want its exit with %q", m.Name, texts)
	}
	if log := LogOf(t, m); m.ExitCode() != 1 || !ContainsAll(log, texts) || strings.Contains(log, "panic") {
		t.Errorf("%s ended with exit code %d, want 1 and %q in\n%s", m.Name, m.ExitCode(), texts, log[max(0, len(log)-1000):])
	}
}

// ExpectRefusal starts a server that must end and say why.
func ExpectRefusal(t *testing.T, m *cluster.Member, texts ...string) {
	t.Helper()
	testenv.Must(t, m.Start())
	ExpectExit(t, m, texts...)
}

// CheckLog reports errors and panics in a member's log, except for expected ones. A line that is not JSON comes from
// a panic.
func CheckLog(t *testing.T, m *cluster.Member, expected ...string) {
	t.Helper()
	for line := range strings.Lines(string(ReadFile(t, m.LogFile))) {
		bad := strings.Contains(line, `"level":"ERROR"`) || !strings.HasPrefix(line, "{")
		if bad && !slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(line, text) }) {
			t.Errorf("the log of %s has an error: %s", m.Name, line)
		}
	}
}

// CheckHashes compares the members' stores at one revision, and their chains.
func CheckHashes(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	client := NewClient(t, c.Endpoints()...)
	revision := Get(t, client, "x").Header.Revision
	want := HashOf(t, client, c.Members[0], revision)
	for _, m := range c.Members[1:] {
		if got := HashOf(t, client, m, revision); got != want {
			t.Errorf("%s has hash %08x at revision %d, %s has %08x", m.Name, got, revision, c.Members[0].Name, want)
		}
	}
	CheckChains(t, c, client)
}

// HashOf returns a member's hash at a revision, once the member has reached it.
func HashOf(t *testing.T, client *clientv3.Client, m *cluster.Member, revision int64) uint32 {
	t.Helper()
	return Retry(t, func(ctx context.Context) (*clientv3.HashKVResponse, error) {
		return client.HashKV(ctx, m.ClientURL, revision)
	}, rpctypes.ErrFutureRev).Hash
}

// agreedIndex matches the last index at which a member, as the leader, found all chains equal.
var agreedIndex = regexp.MustCompile(`(?m)^coordd_chain_agreed_index (.+)$`)

// CheckChains waits until the leader has compared the chains of all members at their present applied index. There
// must be no alarm.
func CheckChains(t *testing.T, c *cluster.Cluster, client *clientv3.Client) {
	t.Helper()
	var applied uint64
	for _, m := range c.Members {
		applied = max(applied, StatusOf(t, client, m).RaftAppliedIndex)
	}
	AwaitEvery(t, 250*time.Millisecond, "the leader does not find that all members' chains are equal", func() bool {
		return slices.ContainsFunc(c.Members, func(m *cluster.Member) bool {
			value := agreedIndex.FindStringSubmatch(Scrape(t, m.ClientURL))
			if value == nil {
				t.Fatal("the metrics have no coordd_chain_agreed_index")
			}
			index, err := strconv.ParseFloat(value[1], 64)
			testenv.Must(t, err)
			return uint64(index) >= applied
		})
	})
	if list := Retry(t, client.AlarmList); len(list.Alarms) > 0 {
		t.Errorf("the cluster has the alarms %v", list.Alarms)
	}
}

// CheckLogs is [CheckLog] for several members.
func CheckLogs(t *testing.T, members []*cluster.Member) {
	t.Helper()
	for _, m := range members {
		CheckLog(t, m)
	}
}
