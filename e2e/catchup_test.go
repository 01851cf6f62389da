package e2e

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// TestLaggingMemberCatchesUp starts a member that missed more than the log contains. It must get only the missing
// revisions, even if it is killed meanwhile. After these revisions are compacted, it must get the whole store, while
// writes continue.
func TestLaggingMemberCatchesUp(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "--snapshot-catchup-entries", "10")
	leader, followers := splitLeader(t, c)
	lagging, others := followers[0], []*cluster.Member{leader, followers[1]}
	client := newClient(t, leader.ClientURL, followers[1].ClientURL)
	const keys, valueBytes = 250, 32 << 10
	// miss writes more than the log keeps. A snapshot waits for a flush, which truncates the log.
	miss := func() {
		fill(t, client, keys, valueBytes)
		for _, m := range others {
			saveSnapshot(t, coordctl, m)
		}
	}
	fill(t, client, keys, valueBytes)
	saveSnapshot(t, coordctl, lagging)
	lagging.Kill()
	miss()
	if log := killWhileReceiving(t, lagging); !strings.Contains(log, `"delta":true`) || strings.Contains(log, `"delta":false`) {
		t.Errorf("%s did not receive only the missing revisions", lagging.Name)
	}
	checkHashes(t, c)

	lagging.Kill()
	miss()
	compact(t, client, put(t, client, "last", ""))
	miss()
	var writing errgroup.Group
	var caughtUp atomic.Bool
	writing.Go(func() error {
		for ; !caughtUp.Load(); time.Sleep(5 * time.Millisecond) {
			if _, err := client.Put(t.Context(), "during", ""); err != nil && !isTransient(err) {
				return fmt.Errorf("a write during the transfer: %w", err)
			}
		}
		return nil
	})
	awaitKeys(t, client, "during", 1)
	if log := killWhileReceiving(t, lagging); !strings.Contains(log, `"delta":false`) {
		t.Errorf("%s did not receive the whole store", lagging.Name)
	}
	caughtUp.Store(true)
	must(t, writing.Wait())
	checkHashes(t, c)
	wantKeys(t, newClient(t, lagging.ClientURL), "fill/", keys, clientv3.WithSerializable())

	// A store that arrives twice or too late is unused, and the next start deletes it.
	lagging.Kill()
	startReady(t, lagging)
	if left, err := filepath.Glob(filepath.Join(lagging.DataDir, "member", "snap", "*")); err != nil || len(left) != 1 {
		t.Errorf("the snap directory has the files %q, %v; want only the store", left, err)
	}
}

// killWhileReceiving starts a member that needs a store, kills it at two moments, and starts it again. It returns the log
// of these starts.
func killWhileReceiving(t *testing.T, m *cluster.Member) (log string) {
	t.Helper()
	before := len(read(t, m.LogFile))
	received := func() bool { return bytes.Contains(read(t, m.LogFile)[before:], []byte("received a store")) }
	must(t, m.Start())
	awaitEvery(t, time.Millisecond, m.Name+" receives no store", func() bool {
		partial, _ := filepath.Glob(filepath.Join(m.DataDir, "member", "snap", "receive-*.tmp"))
		return len(partial) > 0 || received()
	})
	m.Kill() // in the middle of the stream, unless the test is late
	must(t, m.Start())
	awaitEvery(t, time.Millisecond, m.Name+" receives no whole stream", received)
	m.Kill() // it has the store, but has perhaps not installed it
	startReady(t, m)
	return string(read(t, m.LogFile)[before:])
}
