package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/cluster"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// startObserver runs an observer of a cluster until the test ends.
func startObserver(t *testing.T, c *cluster.Cluster, flags ...string) *cluster.Member {
	t.Helper()
	o, err := c.Observer(flags...)
	must(t, err)
	adopt(t, o)
	startReady(t, o)
	return o
}

// TestObserversUnderLoad restarts members and observers and moves the leader. Clients of the observers must lose no
// write and read no old data.
func TestObserversUnderLoad(t *testing.T) {
	t.Parallel()
	c := startOperated(t, coordd, 3)
	inMemory := startObserver(t, c)
	onDisk := startObserver(t, c, "--data-dir", t.TempDir())
	behind := startObserver(t, c, "--observe", inMemory.PeerURL)
	observers := []*cluster.Member{inMemory, onDisk, behind}
	l := startLoad(t, c, inMemory.ClientURL, onDisk.ClientURL, behind.ClientURL).watch(t)
	restartObservers := func() {
		for _, m := range observers {
			l.rush(t)
			m.Kill()
			startReady(t, m)
		}
	}
	l.restartAll(t)
	l.moveLeader(t)
	restartObservers()
	l.compact(t)
	restartObservers()
	l.check(t)
	revision := put(t, l.client, "last", "")
	want := hashOf(t, l.client, c.Members[0], revision)
	for _, m := range observers {
		if got := hashOf(t, newClient(t, m.ClientURL), m, revision); got != want {
			t.Errorf("observer %s has the hash %08x, but the members have %08x", m.Name, got, want)
		}
	}
	checkLogs(t, append(observers, c.Members...))
}

// TestObserverServesEverything tests locks, snapshots and users through an observer. Then the only member in its --observe
// ends, and it must find the others.
func TestObserverServesEverything(t *testing.T) {
	t.Parallel()
	ctx := within(t, patience)
	c := startSpec(t, cluster.Spec{Size: 3, Plain: true, Flags: []string{"--bcrypt-cost", "4"}})
	o := startObserver(t, c, "--observe", c.Members[0].PeerURL)
	client := newClient(t, o.ClientURL)

	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	must(t, err)
	must(t, concurrency.NewMutex(session, "lock/").Lock(ctx))
	left, err := newClient(t, c.Endpoints()...).TimeToLive(ctx, session.Lease(), clientv3.WithAttachedKeys())
	if err != nil || left.TTL < 1 || len(left.Keys) != 1 {
		t.Errorf("the members have the session's lease as %v, %v", left, err)
	}
	if err := session.Close(); err != nil {
		t.Error(err)
	}

	if status := mustRun(t, etcdutl, "snapshot", "status", saveSnapshot(t, etcdctl, o), "-w", "fields"); !strings.Contains(status, `"Revision"`) {
		t.Errorf("the snapshot of an observer without a data directory is invalid: %s", status)
	}

	enableAuth(t, client)
	if _, err := client.Get(ctx, "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without a user: %v, want ErrUserEmpty", err)
	}
	root := login(t, "root", "root", o.ClientURL)
	put(t, root, "a1", "")

	c.Members[0].Kill()
	put(t, login(t, "root", "root", c.Endpoints()[1:]...), "a2", "")
	wantKeys(t, root, "a", 2)
}

// TestObserverReceivesTheDifference checks that an observer with a data directory continues from its content.
func TestObserverReceivesTheDifference(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, "--snapshot-catchup-entries", "1")
	client := newClient(t, c.Endpoints()...)
	const keys, valueBytes = 400, 10 << 10
	fill(t, client, keys, valueBytes)
	o := startObserver(t, c, "--data-dir", t.TempDir())
	o.Stop()
	before := len(storesSent(t, c.Members[0]))
	fill(t, client, 4, valueBytes)
	compact(t, client, 2)
	startReady(t, o)
	sent := storesSent(t, c.Members[0])[before:]
	if len(sent) > 1 || len(sent) == 1 && sent[0]*50 > keys*valueBytes {
		t.Errorf("after its restart, the observer received stores of %d bytes: want one with at most 2 %% of the data", sent)
	}
}

// storesSent returns the sizes of the stores that a member has sent, from its log.
func storesSent(t *testing.T, m *cluster.Member) (sizes []int) {
	t.Helper()
	for line := range bytes.Lines(read(t, m.LogFile)) {
		var entry struct {
			Msg   string
			Bytes int
		}
		if err := json.Unmarshal(line, &entry); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if entry.Msg == "sent the store" {
			sizes = append(sizes, entry.Bytes)
		}
	}
	return sizes
}

// TestObserverOfRestoredCluster checks that after a restore, an observer replaces its copy at its next start.
func TestObserverOfRestoredCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	client := newClient(t, c.Endpoints()...)
	o := startObserver(t, c, "--data-dir", t.TempDir())
	m := c.Members[0]
	backup := saveSnapshot(t, etcdctl, m)
	fill(t, client, 100, 10)
	wantKeys(t, newClient(t, o.ClientURL), "fill/", 100)
	m.Stop()
	restore(t, coordctl, backup, c, c.Members)
	startReady(t, m)
	expectExit(t, o, "this observer's copy differs from the cluster")
	startReady(t, o)
	wantKeys(t, newClient(t, o.ClientURL), "fill/", 0)
}

// TestObserverNeedsPeerCertificate checks that an observer, which gets all data, must authenticate like a member.
func TestObserverNeedsPeerCertificate(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t, "ca")
	c := startSpec(t, cluster.Spec{PeerScheme: "https", Flags: ca.peerPort(ca.issue(t, "member"))})
	startObserver(t, c)
	stranger := newAuthority(t, "other").issue(t, "member")
	refused, err := c.Observer("--peer-client-cert-file", stranger.CertFile, "--peer-client-key-file", stranger.KeyFile)
	must(t, err)
	adopt(t, refused)
	expectRefusal(t, refused, "no source of --observe answers")
}

// TestObserversInACircle checks that two observers that follow each other notice it, and that one of them moves to a
// member.
func TestObserversInACircle(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	a, errA := c.Observer()
	b, errB := c.Observer()
	must(t, errors.Join(errA, errB))
	member := c.Members[0]
	client := newClient(t, member.ClientURL)
	for _, o := range []*cluster.Member{a, b} {
		adopt(t, o)
		startReady(t, o, "--observe", strings.Join([]string{member.PeerURL, a.PeerURL, b.PeerURL}, ","))
	}
	// Without the member, the observers have only each other.
	member.Stop()
	startReady(t, member)
	put(t, client, "a", "1")
	for _, o := range []*cluster.Member{a, b} {
		wantKeys(t, newClient(t, o.ClientURL), "a", 1)
	}
}
