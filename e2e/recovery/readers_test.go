//go:build long

package recovery

import (
	"bufio"
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// rewind is a store that is far ahead of its backup.
type rewind struct {
	*cluster.Cluster
	client *clientv3.Client
	backup string
	flags  []string // of the restore
}

// eachRewind runs a test with a default restore, and with one that moves the revision back.
func eachRewind(t *testing.T, test func(*testing.T, rewind)) {
	t.Parallel()
	for name, flags := range map[string][]string{"default": nil, "revision kept": {"--bump-revision", "0"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRewind(t)
			r.flags = flags
			test(t, r)
		})
	}
}

func startRewind(t *testing.T) rewind {
	store := harness.StartCluster(t, 1)
	r := rewind{store, harness.NewClient(t, store.Endpoints()...), harness.SaveSnapshot(t, harness.Coordctl, store.Members[0]), nil}
	for range 50 {
		harness.Put(t, r.client, "k", "")
	}
	return r
}

func (r rewind) restore(t *testing.T) {
	r.Members[0].Kill()
	harness.Restore(t, harness.Coordctl, r.backup, r.Cluster, r.Members, r.flags...)
	harness.StartReady(t, r.Members[0])
}

func (r rewind) elect(t *testing.T, value string) {
	_, err := recipes.NewElection(harness.NewSession(t, r.client), "scheduler", nil).Campaign(harness.Context(t), value)
	testenv.Must(t, err)
}

func TestObserveFollowsARestore(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, *clientv3.Client) *recipes.Session{
		"a live session": harness.NewSession,
		"a session that has ended": func(t *testing.T, c *clientv3.Client) *recipes.Session {
			s := harness.NewSession(t, c)
			testenv.Must(t, s.Close())
			return s
		},
		"an attached session": func(t *testing.T, c *clientv3.Client) *recipes.Session {
			return recipes.AttachSession(t.Context(), c, clientv3.NoLease)
		},
	} {
		test := func(t *testing.T, r rewind) {
			r.elect(t, "old")
			election := recipes.NewElection(open(t, harness.NewClient(t, r.Endpoints()...)), "scheduler", nil)

			leaders, ctx := make(chan string, 10), harness.Context(t)
			go observe(ctx, election, leaders)
			if got := <-leaders; got != "old" {
				t.Fatalf("Observe begins with %q", got)
			}
			r.restore(t)
			r.elect(t, "new")

			got := <-leaders
			if got == "" { // nobody has led for a moment
				got = <-leaders
			}
			if got != "new" {
				t.Errorf("after the restore, Observe yields %q, want the new leader", got)
			}
		}
		t.Run(name, func(t *testing.T) { eachRewind(t, test) })
	}
}

// observe sends the value of each leader, and at last the error.
func observe(ctx context.Context, election *recipes.Election, leaders chan<- string) {
	for state, err := range election.Observe(ctx) {
		if err != nil {
			leaders <- err.Error()
			return
		}
		leaders <- string(state.KV.GetValue())
	}
}

func TestWatchingCommandsFailAfterARestore(t *testing.T) { eachRewind(t, testWatchingCommandsFail) }

func testWatchingCommandsFail(t *testing.T, r rewind) {
	destination := harness.StartProtected(t, 1)
	folder := destination.NewCredentials(t, "mirror", "--prefix", "k")

	watch, _, watchLog := r.startWatch(t)

	var mirrorLog strings.Builder
	mirror := harness.Command(t, harness.Coordctl, "--endpoints", r.Endpoints()[0], "make-mirror", "--prefix", "k", "--dest-credentials", folder)
	mirror.Stderr = &mirrorLog
	testenv.Must(t, mirror.Start())
	harness.Await(t, "the mirror lacks the key", func() bool { return destination.Coordctl(t, "get", "k") != "" })

	r.restore(t)
	if err := watch.Wait(); err == nil || !strings.Contains(watchLog.String(), "restored from a backup") {
		t.Errorf("watch ends with %v\n%s", err, watchLog)
	}
	if err := mirror.Wait(); err == nil || !strings.Contains(mirrorLog.String(), "restored from a backup") {
		t.Errorf("make-mirror ends with %v\n%s", err, &mirrorLog)
	}
}

// The restore undoes only the last write, and keeps the cluster's ID. The store is past its old revision immediately.
func TestWatchFailsAfterARestoreOfARecentState(t *testing.T) { eachRewind(t, testRecentState) }

func testRecentState(t *testing.T, r rewind) {
	watch, lines, log := r.startWatch(t)

	harness.Put(t, r.client, "k", "kept")
	r.backup = harness.SaveSnapshot(t, harness.Coordctl, r.Members[0])
	harness.Put(t, r.client, "k", "lost")
	awaitLine(t, lines, "lost")

	r.restore(t)
	harness.Put(t, r.client, "k", "new")
	if err := watch.Wait(); err == nil || !strings.Contains(log.String(), "restored from a backup") {
		t.Errorf("watch ends with %v\n%s", err, log)
	}
}

func TestWatchOutlivesARaisedEpoch(t *testing.T) {
	t.Parallel()
	r := startRewind(t)
	_, lines, _ := r.startWatch(t)

	harness.MustRun(t, harness.Coordctl, "--endpoints", r.Endpoints()[0], "epoch", "bump")
	time.Sleep(12 * time.Second) // the command checks every 10 s
	harness.Put(t, r.client, "k", "later")
	awaitLine(t, lines, "later")
}

func TestQuietWatchesOutliveACompactionAndARestart(t *testing.T) {
	t.Parallel()
	r := startRewind(t)
	_, lines, _ := r.startWatch(t)
	destination := harness.StartProtected(t, 1)
	folder := destination.NewCredentials(t, "mirror", "--prefix", "k")
	harness.Background(t, harness.Command(t, harness.Coordctl, "--endpoints", r.Endpoints()[0], "make-mirror", "--prefix", "k", "--dest-credentials", folder))
	harness.Await(t, "the mirror lacks the key", func() bool { return destination.Coordctl(t, "get", "k") != "" })

	harness.Put(t, r.client, "other", "")
	harness.Put(t, r.client, "other", "")
	harness.Compact(t, r.client, harness.Put(t, r.client, "other", ""))
	time.Sleep(15 * time.Second) // the commands ask for the progress every 5 s
	r.Members[0].Kill()
	harness.StartReady(t, r.Members[0])

	harness.Put(t, r.client, "k", "later")
	awaitLine(t, lines, "later")
	harness.Await(t, "the mirror lacks the change", func() bool { return strings.Contains(destination.Coordctl(t, "get", "k"), "later") })
}

// startWatch starts coordctl watch for the key k, and returns when it has printed a change.
func (r rewind) startWatch(t *testing.T) (watch *exec.Cmd, lines *bufio.Scanner, log *strings.Builder) {
	t.Helper()
	watch = harness.Command(t, harness.Coordctl, "--endpoints", r.Endpoints()[0], "watch", "k", "--rev", "1")
	out, err := watch.StdoutPipe()
	testenv.Must(t, err)
	lines, log = bufio.NewScanner(out), &strings.Builder{}
	watch.Stderr = log
	testenv.Must(t, watch.Start())

	awaitLine(t, lines, "PUT")
	return watch, lines, log
}

func awaitLine(t *testing.T, lines *bufio.Scanner, want string) {
	t.Helper()
	for lines.Scan() {
		if lines.Text() == want {
			return
		}
	}
	t.Fatalf("the command has exited without printing %q", want)
}
