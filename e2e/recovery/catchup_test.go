//go:build long

package recovery

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestLaggingMemberCatchesUp starts a member that missed more than the log contains. It must get only the missing
// revisions, even if it is killed meanwhile. After these revisions are compacted, it must get the whole store, while
// writes continue.
func TestLaggingMemberCatchesUp(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--snapshot-catchup-entries", "10")
	leader, followers := harness.SplitLeader(t, c)
	lagging, others := followers[0], []*cluster.Member{leader, followers[1]}
	client := harness.NewClient(t, leader.ClientURL, followers[1].ClientURL)
	const keys, valueBytes = 250, 32 << 10
	// miss writes more than the log keeps. A snapshot waits for a flush, which truncates the log.
	miss := func() {
		harness.Fill(t, client, keys, valueBytes)
		for _, m := range others {
			harness.SaveSnapshot(t, harness.Coordctl, m)
		}
	}
	harness.Fill(t, client, keys, valueBytes)
	harness.SaveSnapshot(t, harness.Coordctl, lagging)
	lagging.Kill()
	miss()
	if log := killWhileReceiving(t, lagging); !strings.Contains(log, `"delta":true`) || strings.Contains(log, `"delta":false`) {
		t.Errorf("%s did not receive only the missing revisions", lagging.Name)
	}
	harness.CheckHashes(t, c)

	lagging.Kill()
	miss()
	harness.Compact(t, client, harness.Put(t, client, "last", ""))
	miss()
	var writing errgroup.Group
	var caughtUp atomic.Bool
	writing.Go(func() error {
		for ; !caughtUp.Load(); time.Sleep(5 * time.Millisecond) {
			if _, err := client.Put(t.Context(), "during", ""); err != nil && !harness.IsTransient(err) {
				return fmt.Errorf("a write during the transfer: %w", err)
			}
		}
		return nil
	})
	harness.AwaitKeys(t, client, "during", 1)
	if log := killWhileReceiving(t, lagging); !strings.Contains(log, `"delta":false`) {
		t.Errorf("%s did not receive the whole store", lagging.Name)
	}
	caughtUp.Store(true)
	testenv.Must(t, writing.Wait())
	harness.CheckHashes(t, c)
	harness.WantKeys(t, harness.NewClient(t, lagging.ClientURL), "fill/", keys, clientv3.WithSerializable())

	// A store that arrives twice or too late is unused, and the next start deletes it.
	lagging.Kill()
	harness.StartReady(t, lagging)
	if left, err := filepath.Glob(filepath.Join(lagging.DataDir, "member", "snap", "*")); err != nil || len(left) != 1 {
		t.Errorf("the snap directory has the files %q, %v; want only the store", left, err)
	}
}

// killWhileReceiving starts a member that needs a store, kills it at two moments, and starts it again. It returns the log
// of these starts.
func killWhileReceiving(t *testing.T, m *cluster.Member) (log string) {
	t.Helper()
	before := len(harness.ReadFile(t, m.LogFile))
	received := func() bool {
		return bytes.Contains(harness.ReadFile(t, m.LogFile)[before:], []byte("received a snapshot"))
	}
	testenv.Must(t, m.Start())
	harness.AwaitEvery(t, time.Millisecond, m.Name+" receives no store", func() bool {
		partial, _ := filepath.Glob(filepath.Join(m.DataDir, "member", "snap", "receive-*.tmp"))
		return len(partial) > 0 || received()
	})
	m.Kill() // in the middle of the stream, unless the test is late
	testenv.Must(t, m.Start())
	harness.AwaitEvery(t, time.Millisecond, m.Name+" receives no whole stream", received)
	m.Kill() // it has the store, but has perhaps not installed it
	harness.StartReady(t, m)
	return string(harness.ReadFile(t, m.LogFile)[before:])
}
