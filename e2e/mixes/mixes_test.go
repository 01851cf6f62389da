//go:build long

// Package mixes starts three machines with etcd's flags in each mix of empty, restored, stale and current data.
package mixes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestMain(m *testing.M) { harness.Main(m) }

// data is what a machine has on its disk. The key "old" is in the backup and in a stale copy. Only current data have the key "new".
type data string

const (
	empty    data = "empty"
	restored data = "restored"
	stale    data = "stale"
	current  data = "current"
)

// hasHistory reports whether the data are those of a member of the original cluster.
func (d data) hasHistory() bool { return d == stale || d == current }

// origin is how the original cluster came about, which decides the flags of its machines.
type origin string

const (
	listed   origin = "listed"   // each --initial-cluster names all three
	grown    origin = "grown"    // that of the first machine names only itself, and the others were added
	forced   origin = "forced"   // as listed, but the first machine was forced after it had got its present data
	unjoined origin = "unjoined" // the first machine has served alone; the others list all three, and were never added
)

// row is one situation. The machines with history are one side, and the others are the second.
type row struct {
	origin       origin
	data         [3]data
	historyFirst bool   // that side starts first; otherwise it is down while the other one starts
	released     string // the side that runs the last release: "history", "others", or "" for neither

	laterWrites, laterElections int // what stale data lack, beyond the key "new" and one election
}

func (r row) with(historyFirst bool, released string) row {
	r.historyFirst, r.released = historyFirst, released
	return r
}

func (r row) String() string {
	name := fmt.Sprintf("%s/%s,%s,%s/history last", r.origin, r.data[0], r.data[1], r.data[2])
	if r.historyFirst {
		name = strings.Replace(name, "last", "first", 1)
	}
	if r.released != "" {
		name += ", " + r.released + " released"
	}
	return name
}

func (r row) count(kinds ...data) (n int) {
	for _, d := range r.data {
		if slices.Contains(kinds, d) {
			n++
		}
	}
	return n
}

// rows returns each mix once. Machines with equal flags are interchangeable.
func rows() (all []row) {
	kinds := []data{empty, restored, stale, current}
	for i, first := range kinds {
		for j, second := range kinds {
			for _, third := range kinds[j:] {
				mix := [3]data{first, second, third}
				if i <= j {
					all = append(all, variants(listed, mix)...)
				}
				if !first.hasHistory() { // a member with history ignores --initial-cluster
					all = append(all, variants(grown, mix)...)
				}
				if first == restored && second.hasHistory() {
					all = append(all, variants(forced, mix)...)
				}
				if first == current && !third.hasHistory() {
					all = append(all, variants(unjoined, mix)...)
				}
			}
		}
	}
	return all
}

// variants returns the rows of a mix: both orders, and both pairs of releases where each side can have a majority.
func variants(o origin, mix [3]data) []row {
	r := row{origin: o, data: mix}
	if n := r.count(stale, current); n == 0 || n == len(mix) {
		return []row{r}
	}

	all := []row{r}
	if o != forced { // a forced start is refused beside a running member
		all = append(all, r.with(true, ""))
	}
	if o == grown && mix[1] == current {
		all = append(all, r.with(false, "history"), r.with(false, "others"))
	}
	if o == forced && mix[1] == current {
		all = append(all, r.with(false, "history"))
	}
	if o == unjoined && mix[2] == empty {
		all = append(all, r.with(true, "history"), r.with(true, "others"), r.with(false, "others"))
	}
	return all
}

// expect returns the machines that must take writes in the end, each with a key that it must have, or "" for any data. The others
// may wait, exit or serve.
func (r row) expect() map[int]string {
	want := map[int]string{}
	serve := func(key string, kinds ...data) {
		for i, d := range r.data {
			if slices.Contains(kinds, d) {
				want[i] = key
			}
		}
	}

	// Machines with history keep serving if they have a majority. Two stale ones may outvote a current one.
	hasMajority := r.count(stale, current) >= 2 || r.origin == unjoined
	if hasMajority && r.count(stale) < 2 {
		serve("new", current)
	} else if hasMajority {
		serve("old", stale)
	}

	firstIsAlone := r.origin == grown || r.origin == forced
	switch {
	case firstIsAlone && r.data[0] == restored:
		want[0] = "old"
	case r.origin == unjoined && r.count(restored) == 2:
		serve("old", restored)
	case r.historyFirst || firstIsAlone:
	case r.count(restored) > 0 && r.count(restored, empty) >= 2:
		serve("old", restored, empty)
	case r.count(empty) >= 2:
		serve("", empty)
	}
	return want
}

// TestEachMix checks that the data are served wherever they have a majority, that empty machines begin no cluster beside a running
// member with data, and that 'coordctl status' reports two clusters on each of their machines.
func TestEachMix(t *testing.T) {
	for _, r := range rows() {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			c := prepare(t, r)
			start(t, c, r)

			for i, key := range r.expect() {
				client := harness.NewClient(t, c.Members[i].ClientURL)
				harness.Put(t, client, "served", "")
				if key != "" {
					harness.WantKeys(t, client, key, 1)
				}
			}

			var writers []*cluster.Member
			harness.AwaitEvery(t, 200*time.Millisecond, "two clusters take writes, and status does not say so", func() bool {
				var isSplit bool
				writers, isSplit = write(t, c)
				return !isSplit || !slices.ContainsFunc(writers, func(m *cluster.Member) bool { return !reportsOtherCluster(t, m) })
			})

			for i := range r.expect() {
				if !c.Members[i].Running() {
					t.Errorf("%s has stopped", c.Members[i].Name)
				}
			}
			if r.historyFirst {
				for _, m := range writers {
					harness.WantKeys(t, harness.NewClient(t, m.ClientURL), "old", 1)
				}
			}
		})
	}
}

// startOriginal returns three machines, of which the members of the original cluster run.
func startOriginal(t *testing.T, o origin) (c *cluster.Cluster, members []*cluster.Member) {
	t.Helper()
	spec := cluster.Spec{Size: 3, NoUsers: true, Flags: []string{"--strict-reconfig-check=false"}}
	if o == listed || o == forced {
		c = harness.StartSpec(t, spec)
		return c, c.Members
	}

	c = harness.Plan(t, spec)
	first := c.Members[0]
	first.Flags = append(first.Flags, "--initial-cluster", first.Name+"="+first.PeerURL)
	harness.StartReady(t, first)
	if o == unjoined {
		return c, c.Members[:1]
	}

	client := harness.NewClient(t, first.ClientURL)
	for i, m := range c.Members[1:] {
		harness.Retry(t, func(ctx context.Context) (*clientv3.MemberAddResponse, error) {
			return client.MemberAdd(ctx, []string{m.PeerURL})
		})
		harness.StartReady(t, m, m.MemberFlags(c.Members[:i+2], "e2e", "existing")...)
	}
	return c, c.Members
}

// prepare returns stopped machines with the data of a row. A restore keeps the token, so the IDs do not tell the clusters apart.
func prepare(t *testing.T, r row) *cluster.Cluster {
	t.Helper()
	c, members := startOriginal(t, r.origin)
	putAndStop := func(key string) (backup string) {
		harness.Put(t, harness.NewClient(t, members[0].ClientURL), key, "")
		for _, m := range members {
			harness.WantKeys(t, harness.NewClient(t, m.ClientURL), key, 1)
		}
		backup = harness.SaveSnapshot(t, harness.Coordctl, members[0])
		for _, m := range members {
			m.Stop()
		}
		return backup
	}

	backup, copies := putAndStop("old"), t.TempDir()
	for i, m := range members {
		if r.data[i] == stale {
			testenv.Must(t, os.CopyFS(filepath.Join(copies, m.Name), os.DirFS(m.DataDir)))
		}
	}
	harness.StartAll(t, members...)
	for range r.laterElections {
		c.Kill()
		harness.StartAll(t, members...)
	}
	putMany(t, members[0], "later/", r.laterWrites)
	putAndStop("new")

	for i, m := range c.Members {
		switch r.data[i] {
		case empty:
			harness.RemoveAll(t, m.DataDir)
		case restored:
			listedInFlags := c
			if i == 0 && r.origin == grown {
				listedInFlags = &cluster.Cluster{Members: c.Members[:1]}
			}
			harness.Restore(t, harness.Coordctl, backup, listedInFlags, []*cluster.Member{m})
		case stale:
			harness.RemoveAll(t, m.DataDir)
			testenv.Must(t, os.Rename(filepath.Join(copies, m.Name), m.DataDir))
		case current:
		}
	}

	if r.origin == forced {
		harness.StartReady(t, c.Members[0], "--force-new-cluster")
		c.Members[0].Stop()
	}
	return c
}

// start starts one side after the other. Restored machines start before empty ones, as the manual says.
func start(t *testing.T, c *cluster.Cluster, r row) {
	t.Helper()
	order := []data{restored, empty, stale, current}
	if r.historyFirst {
		order = []data{stale, current, restored, empty}
	}

	for _, kind := range order {
		if kind == stale && !r.historyFirst {
			write(t, c) // a cluster that has begun gets data of its own
		}
		for i, m := range c.Members {
			if r.data[i] != kind {
				continue
			}
			if r.released == "history" && kind.hasHistory() || r.released == "others" && !kind.hasHistory() {
				m.Program = harness.Program(t, harness.Released)
			}
			testenv.Must(t, m.Start())
			harness.Await(t, m.Name+" neither runs Raft nor exits", func() bool {
				return !m.Running() || strings.Contains(harness.LogOf(t, m), `"msg":"raft state"`)
			})
		}
	}
}

// writeTimeout is when a machine counts as one that takes no writes. It allows for an election.
const writeTimeout = 4 * time.Second

// write gives each running machine a key of its own. It returns those that have taken it, and whether one of them lacks the key of
// another.
func write(t *testing.T, c *cluster.Cluster) (writers []*cluster.Member, isSplit bool) {
	t.Helper()
	ctx := harness.WithTimeout(t, writeTimeout)
	clients := map[*cluster.Member]*clientv3.Client{}
	errs := make([]error, len(c.Members))
	var writing sync.WaitGroup
	for i, m := range c.Members {
		if m.Running() {
			client := harness.Login(t, "", "", m.ClientURL) // a login needs a leader
			clients[m] = client
			writing.Go(func() { _, errs[i] = client.Put(ctx, "by/"+m.Name, "") })
		}
	}
	writing.Wait()

	for i, m := range c.Members {
		if clients[m] != nil && errs[i] == nil {
			writers = append(writers, m)
		}
	}
	for _, reader := range writers {
		for _, writer := range writers {
			found, err := clients[reader].Get(harness.WithTimeout(t, writeTimeout), "by/"+writer.Name)
			isSplit = isSplit || err != nil || found.Count == 0 // after an error, the caller tries again
		}
	}
	return writers, isSplit
}

// reportsOtherCluster asks only one machine, as an operator does who knows nothing of the other cluster.
func reportsOtherCluster(t *testing.T, m *cluster.Member) bool {
	t.Helper()
	status := harness.Command(t, harness.Coordctl, "--endpoints", m.ClientURL, "status", "members", "-w", "json", "--command-timeout", "8s")
	out, err := status.Output()
	return err != nil && strings.Contains(string(out), `"other_cluster"`)
}

// TestLargerClusterReportsTheOtherOne lists five members for a cluster of two, and starts the new ones while the old ones are down.
func TestLargerClusterReportsTheOtherOne(t *testing.T) {
	t.Parallel()
	c := harness.Plan(t, cluster.Spec{Size: 5, NoUsers: true})
	old, added := c.Members[:2], c.Members[2:]
	for _, m := range old {
		m.Flags = append(m.Flags, m.MemberFlags(old, "e2e", "new")...)
	}
	harness.StartAll(t, old...)
	harness.Put(t, harness.NewClient(t, old[0].ClientURL), "old", "")

	harness.ExpectRefusal(t, added[0], "does not begin an empty cluster", old[0].PeerURL, "coordctl member add "+added[0].Name)
	c.Kill()
	harness.StartAll(t, added...) // the refusal was not stored
	harness.StartAll(t, old...)

	for _, m := range c.Members {
		harness.AwaitEvery(t, 200*time.Millisecond, m.Name+" reports no other cluster", func() bool { return reportsOtherCluster(t, m) })
	}
	harness.WantKeys(t, harness.NewClient(t, old[0].ClientURL), "old", 1)
}
