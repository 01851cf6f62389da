//go:build long

package recovery

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// loss is a store that has one write more than its backups.
type loss struct {
	*cluster.Cluster
	client     *clientv3.Client
	file, dir  string    // a snapshot, and a continuous backup
	good, last int64     // the revision with the value "good", and that of the backups
	goodTime   time.Time // when good was the current revision
}

func startLoss(t *testing.T, spec cluster.Spec) loss {
	t.Helper()
	l := loss{Cluster: harness.StartSpec(t, spec), dir: t.TempDir()}
	l.client = harness.NewClient(t, l.Endpoints()...)
	harness.StartBackup(t, l.dir, l.Endpoints())
	l.good = harness.Put(t, l.client, "k", "good")
	l.goodTime = harness.TimeOfRevision(t, l.client, l.good)
	time.Sleep(10 * time.Millisecond) // times are in milliseconds
	harness.Put(t, l.client, "k", "bad")

	l.last, _ = harness.AwaitBackedUp(t, l.dir, l.client)
	l.file = harness.SaveSnapshot(t, harness.Coordctl, l.Members[0])
	harness.Put(t, l.client, "k", "lost")
	return l
}

// replace starts the cluster with the data that restore makes.
func (l loss) replace(t *testing.T, restore func()) {
	t.Helper()
	l.Kill()
	restore()
	harness.StartAll(t, l.Members...)
}

func (l loss) restoreFile(t *testing.T, flags ...string) {
	t.Helper()
	l.replace(t, func() { harness.Restore(t, harness.Coordctl, l.file, l.Cluster, l.Members, flags...) })
}

// wantValue checks the next event of a watch.
func wantValue(t *testing.T, watch clientv3.WatchChan, value string) {
	t.Helper()
	if got := <-watch; len(got.Events) == 0 || string(got.Events[0].Kv.Value) != value {
		t.Errorf("the watch has the events %v and the error %v, want %q", got.Events, got.Err(), value)
	}
}

func wantCompacted(t *testing.T, watch clientv3.WatchChan, resumed int64) {
	t.Helper()
	if got := <-watch; !errors.Is(got.Err(), rpctypes.ErrCompacted) || got.CompactRevision != resumed {
		t.Errorf("the watch has the error %v and the compact revision %d, want %d", got.Err(), got.CompactRevision, resumed)
	}
}

// TestWatcherLearnsOfARestore keeps a client connected that has seen a lost write, through each way to restore.
func TestWatcherLearnsOfARestore(t *testing.T) {
	t.Parallel()
	for name, restore := range map[string]func(*testing.T, loss){
		"a snapshot": func(t *testing.T, l loss) { harness.Restore(t, harness.Coordctl, l.file, l.Cluster, l.Members) },
		"a continuous backup": func(t *testing.T, l loss) {
			harness.Restore(t, harness.Coordctl, l.dir, l.Cluster, l.Members, "--rev", fmt.Sprint(l.last))
		},
		"the Go API": func(t *testing.T, l loss) {
			m := l.Members[0]
			harness.RemoveAll(t, m.DataDir)
			testenv.Must(t, datatool.Restore(datatool.RestoreConfig{
				Snapshot: l.file, DataDir: m.DataDir, Name: m.Name,
				InitialAdvertisePeerURLs: []string{m.PeerURL}, InitialCluster: m.Name + "=" + m.PeerURL,
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, ctx := startLoss(t, cluster.Spec{}), harness.Context(t)
			connected := l.client.Watch(ctx, "k", clientv3.WithRev(l.last+1))
			wantValue(t, connected, "lost")

			l.replace(t, func() { restore(t, l) })
			wantCompacted(t, connected, l.last+datatool.DefaultBumpRevision)

			client := harness.NewClient(t, l.Endpoints()...)
			harness.Put(t, client, "k", "new")
			wantValue(t, client.Watch(ctx, "k", clientv3.WithRev(l.last+1)), "new")
			wantValue(t, client.Watch(ctx, "k", clientv3.WithRev(l.good)), "good")
		})
	}
}

func TestUndoReachesTheHistoryOfARestoredBackup(t *testing.T) {
	t.Parallel()
	l := startLoss(t, cluster.Spec{})
	l.restoreFile(t)
	client := harness.NewClient(t, l.Endpoints()...)

	for flag, want := range map[string]string{
		fmt.Sprint("--rev=", l.good):                     "good",
		"--to=" + l.goodTime.Format(datatool.TimeFormat): "good",
		fmt.Sprint("--rev=", l.last):                     "bad",
	} {
		harness.Put(t, client, "k", "new")
		harness.MustRun(t, harness.Coordctl, "--endpoints", l.Endpoints()[0], "undo", "k", flag)
		if got := string(harness.Get(t, client, "k").Kvs[0].Value); got != want {
			t.Errorf("after undo %s, the value is %q, want %q", flag, got, want)
		}
	}
}

func TestEveryMemberKnowsTheSkippedRevisions(t *testing.T) {
	t.Parallel()
	l := startLoss(t, cluster.Spec{Size: 3, NoUsers: true})
	l.restoreFile(t)
	harness.Put(t, harness.NewClient(t, l.Endpoints()...), "k", "new")
	l.Members[0].Stop()
	harness.StartReady(t, l.Members[0])

	for _, m := range []*cluster.Member{l.Members[0], l.Members[1], harness.StartObserver(t, l.Cluster)} {
		client := harness.NewClient(t, m.ClientURL)
		wantValue(t, client.Watch(harness.Context(t), "k", clientv3.WithRev(l.last+1)), "new")
		wantCompacted(t, client.Watch(harness.Context(t), "k", clientv3.WithRev(l.last+2)), l.last+datatool.DefaultBumpRevision)
	}
	harness.CheckHashes(t, l.Cluster)
}

func TestWaitOfV2EndsAfterARestore(t *testing.T) {
	t.Parallel()
	l := startLoss(t, cluster.Spec{Plain: true, Flags: []string{"--enable-v2"}})
	l.restoreFile(t)

	url := fmt.Sprint(l.Endpoints()[0], "/v2/keys/k?wait=true&waitIndex=", l.last+2)
	request, err := http.NewRequestWithContext(harness.Context(t), http.MethodGet, url, nil)
	testenv.Must(t, err)
	response, err := http.DefaultClient.Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(body), `"errorCode":401`) {
		t.Errorf("the wait ends with %s, %v; want a cleared index", body, err)
	}
}

// The restored cluster has the higher revision, but lacks a write of the file.
func TestSaveKeepsABackupWithLostWrites(t *testing.T) {
	t.Parallel()
	l := startLoss(t, cluster.Spec{})
	later := harness.SaveSnapshot(t, harness.Coordctl, l.Members[0])
	l.restoreFile(t)

	for range 2 {
		harness.MustRun(t, harness.Coordctl, "--endpoints", l.Endpoints()[0], "snapshot", "save", later)
	}
	if _, err := os.Stat(fmt.Sprint(later, ".revision-", l.last+1)); err != nil {
		t.Error(err)
	}
	if all, _ := filepath.Glob(later + "*"); len(all) != 2 {
		t.Errorf("the files are %v, want the new backup and the one with the lost write", all)
	}
}
