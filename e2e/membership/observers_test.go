//go:build long

package membership

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestObserversUnderLoad restarts members and observers and moves the leader. Clients of the observers must lose no
// write and read no old data.
func TestObserversUnderLoad(t *testing.T) {
	t.Parallel()
	c := harness.StartFilled(t, harness.Coordd, 3)
	inMemory := harness.StartObserver(t, c)
	onDisk := harness.StartObserver(t, c, "--data-dir", t.TempDir())
	behind := harness.StartObserver(t, c, "--observe", inMemory.PeerURL)
	observers := []*cluster.Member{inMemory, onDisk, behind}
	l := harness.StartLoad(t, c, inMemory.ClientURL, onDisk.ClientURL, behind.ClientURL).Watch(t)
	restartObservers := func() {
		for _, m := range observers {
			l.Rush(t)
			m.Kill()
			harness.StartReady(t, m)
		}
	}
	l.RestartAll(t)
	l.MoveLeader(t)
	restartObservers()
	l.Compact(t)
	restartObservers()
	l.Check(t)
	revision := harness.Put(t, l.Client, "last", "")
	want := harness.HashOf(t, l.Client, c.Members[0], revision)
	for _, m := range observers {
		if got := harness.HashOf(t, harness.NewClient(t, m.ClientURL), m, revision); got != want {
			t.Errorf("observer %s has the hash %08x, but the members have %08x", m.Name, got, want)
		}
	}
	harness.CheckLogs(t, append(observers, c.Members...))
}

// TestObserverServesEverything tests locks, snapshots and users through an observer. Then the only member in its --observe
// ends, and it must find the others.
func TestObserverServesEverything(t *testing.T) {
	t.Parallel()
	ctx := harness.Context(t)
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Plain: true, Flags: []string{"--bcrypt-cost", "4"}})
	o := harness.StartObserver(t, c, "--observe", c.Members[0].PeerURL)
	client := harness.NewClient(t, o.ClientURL)

	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	testenv.Must(t, err)
	testenv.Must(t, concurrency.NewMutex(session, "lock/").Lock(ctx))
	left, err := harness.NewClient(t, c.Endpoints()...).TimeToLive(ctx, session.Lease(), clientv3.WithAttachedKeys())
	if err != nil || left.TTL < 1 || len(left.Keys) != 1 {
		t.Errorf("the members have the session's lease as %v, %v", left, err)
	}
	if err := session.Close(); err != nil {
		t.Error(err)
	}

	if status := harness.MustRun(t, harness.Etcdutl, "snapshot", "status", harness.SaveSnapshot(t, harness.Etcdctl, o), "-w", "fields"); !strings.Contains(status, `"Revision"`) {
		t.Errorf("the snapshot of an observer without a data directory is invalid: %s", status)
	}

	harness.EnableAuth(t, client)
	if _, err := client.Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without a user: %v, want ErrUserEmpty", err)
	}
	root := harness.Login(t, "root", "root", o.ClientURL)
	harness.Put(t, root, "a1", "")

	c.Members[0].Kill()
	harness.Put(t, harness.Login(t, "root", "root", c.Endpoints()[1:]...), "a2", "")
	harness.WantKeys(t, root, "a", 2)
}

// TestObserverReceivesTheDifference checks that an observer with a data directory continues from its content.
func TestObserverReceivesTheDifference(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1, "--snapshot-catchup-entries", "1")
	client := harness.NewClient(t, c.Endpoints()...)
	const keys, valueBytes = 400, 10 << 10
	harness.Fill(t, client, keys, valueBytes)
	o := harness.StartObserver(t, c, "--data-dir", t.TempDir())
	o.Stop()
	before := len(storesSent(t, c.Members[0]))
	harness.Fill(t, client, 4, valueBytes)
	harness.Compact(t, client, 2)
	harness.StartReady(t, o)
	sent := storesSent(t, c.Members[0])[before:]
	if len(sent) > 1 || len(sent) == 1 && sent[0]*50 > keys*valueBytes {
		t.Errorf("after its restart, the observer received stores of %d bytes: want one with at most 2 %% of the data", sent)
	}
}

// storesSent returns the sizes of the stores that a member has sent, from its log.
func storesSent(t *testing.T, m *cluster.Member) (sizes []int) {
	t.Helper()
	for line := range bytes.Lines(harness.ReadFile(t, m.LogFile)) {
		var entry struct {
			Msg   string
			Bytes int
		}
		if err := json.Unmarshal(line, &entry); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if entry.Msg == "sent the snapshot" {
			sizes = append(sizes, entry.Bytes)
		}
	}
	return sizes
}

// TestObserverOfRestoredCluster checks that after a restore, an observer replaces its copy at its next start.
func TestObserverOfRestoredCluster(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	client := harness.NewClient(t, c.Endpoints()...)
	o := harness.StartObserver(t, c, "--data-dir", t.TempDir())
	m := c.Members[0]
	backup := harness.SaveSnapshot(t, harness.Etcdctl, m)
	harness.Fill(t, client, 100, 10)
	harness.WantKeys(t, harness.NewClient(t, o.ClientURL), "fill/", 100)
	m.Stop()
	harness.Restore(t, harness.Coordctl, backup, c, c.Members)
	harness.StartReady(t, m)
	harness.ExpectExit(t, o, "this observer's copy differs from the cluster")
	harness.StartReady(t, o)
	harness.WantKeys(t, harness.NewClient(t, o.ClientURL), "fill/", 0)
}

// TestObserverNeedsPeerCertificate checks that an observer, which gets all data, must authenticate like a member.
func TestObserverNeedsPeerCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t, "ca")
	c := harness.StartSpec(t, cluster.Spec{PeerScheme: "https", Flags: ca.PeerFlags(ca.Issue(t, "member"))})
	harness.StartObserver(t, c)
	stranger := harness.NewCA(t, "other").Issue(t, "member")
	refused, err := c.Observer("--peer-client-cert-file", stranger.CertFile, "--peer-client-key-file", stranger.KeyFile)
	testenv.Must(t, err)
	harness.KillOnCleanup(t, refused)
	harness.ExpectRefusal(t, refused, "no source of --observe answers")
}

// TestObserversInACircle checks that two observers that follow each other notice it, and that one of them moves to a
// member.
func TestObserversInACircle(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	a, errA := c.Observer()
	b, errB := c.Observer()
	testenv.Must(t, errors.Join(errA, errB))
	member := c.Members[0]
	client := harness.NewClient(t, member.ClientURL)
	for _, o := range []*cluster.Member{a, b} {
		harness.KillOnCleanup(t, o)
		harness.StartReady(t, o, "--observe", strings.Join([]string{member.PeerURL, a.PeerURL, b.PeerURL}, ","))
	}
	// Without the member, the observers have only each other.
	member.Stop()
	harness.StartReady(t, member)
	harness.Put(t, client, "a", "1")
	for _, o := range []*cluster.Member{a, b} {
		harness.WantKeys(t, harness.NewClient(t, o.ClientURL), "a", 1)
	}
}
