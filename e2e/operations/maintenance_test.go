//go:build long

package operations

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore/backend"
)

// TestQuota fills a store up to its quota. It must refuse writes until etcdctl has deleted, compacted and
// defragmented.
func TestQuota(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--quota-backend-bytes", "16777216")
	client := harness.NewClient(t, c.Endpoints()...)
	value := strings.Repeat("v", 1<<20)
	var err error
	puts := 0
	for ; err == nil && puts < 100; puts++ {
		if _, err = client.Put(harness.Context(t), "big", value); harness.IsTransient(err) {
			err = nil
		}
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) || puts > 24 {
		t.Fatalf("put %d of 1 MiB into a quota of 16 MiB: %v, want ErrNoSpace after at most 24 puts", puts, err)
	}
	// The quota is for the file and what is not flushed yet. The file grows in large steps, which depend on when the member
	// flushes. So an early refusal is right only beside a large file.
	var largest int64
	for _, m := range c.Members {
		largest = max(largest, harness.StatusOf(t, client, m).DbSize)
	}
	if puts < 8 && largest+int64(puts+1)<<20 < 16<<20 {
		t.Fatalf("put %d of 1 MiB was refused beside a file of %d bytes, but the quota of 16 MiB has room for it", puts, largest)
	}
	operate := func(at string, args ...string) string {
		t.Helper()
		return harness.MustRun(t, harness.Etcdctl, append([]string{"--endpoints", at}, args...)...)
	}
	all := strings.Join(c.Endpoints(), ",")
	if list := operate(all, "alarm", "list"); !strings.Contains(list, "alarm:NOSPACE") {
		t.Errorf("alarm list prints %q, want the alarm NOSPACE", list)
	}
	if out, err := harness.Command(t, harness.Etcdctl, "--endpoints", c.Members[0].ClientURL, "endpoint", "health").CombinedOutput(); err == nil {
		t.Errorf("endpoint health succeeds for a member with an alarm: %s", out)
	}
	if _, err := client.Grant(harness.Context(t), 60); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a lease grant in a full store: %v, want ErrNoSpace", err)
	}
	operate(all, "del", "nothing")
	revision := harness.Get(t, client, "big", clientv3.WithKeysOnly()).Header.Revision
	operate(all, "compact", fmt.Sprint(revision), "--physical")
	for _, m := range c.Members {
		operate(m.ClientURL, "get", "x") // a linearizable read: the member has applied the compaction
		operate(m.ClientURL, "defrag")
	}
	operate(all, "alarm", "disarm")
	if list := operate(all, "alarm", "list"); list != "" {
		t.Errorf("after alarm disarm, alarm list prints %q", list)
	}
	for _, m := range c.Members {
		status := harness.StatusOf(t, client, m)
		if status.DbSize > 4<<20 || status.DbSizeQuota != 16<<20 || len(status.Errors) != 0 {
			t.Errorf("after defrag, %s uses %d bytes of %d and has the errors %v", m.Name, status.DbSize, status.DbSizeQuota, status.Errors)
		}
	}
	harness.Put(t, client, "big", value)
}

// TestDamagedMemberStopsServing changes a value on one member's disk. The running cluster must find that, and only
// this member must stop serving. It must not stay leader, because it would send the damage to members that lag.
func TestDamagedMemberStopsServing(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--corrupt-check-time", "1s", "--snapshot-catchup-entries", "10")
	client := harness.NewClient(t, c.Endpoints()...)
	const value = "the-value-that-is-to-be-damaged"
	harness.Put(t, client, "damaged", value)
	harness.CheckHashes(t, c)
	bad, others := harness.SplitLeader(t, c)
	id := harness.MemberID(t, client, bad)
	harness.SaveSnapshot(t, harness.Etcdctl, bad) // flushes the store
	bad.Stop()
	damage(t, harness.StoreFile(bad), value)
	harness.StartReady(t, bad)
	own := harness.NewClient(t, bad.ClientURL)
	ctx := harness.Context(t)
	watch := own.Watch(ctx, "watched")
	harness.Await(t, "the damaged member still answers", func() bool {
		_, err := own.Get(ctx, "damaged", clientv3.WithSerializable())
		return errors.Is(err, rpctypes.ErrCorrupt)
	})
	if _, err := own.Put(ctx, "a", "b"); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("a put at the damaged member: %v, want ErrCorrupt", err)
	}
	if end := <-watch; end.Err() == nil {
		t.Errorf("a watch at the damaged member does not end, but gets %v", end)
	}
	if got, want := harness.StatusOf(t, own, bad).Errors, fmt.Sprintf("memberID:%d alarm:CORRUPT", id); !slices.Equal(got, []string{want}) {
		t.Errorf("the damaged member's status has the errors %v, want %s", got, want)
	}
	for _, m := range others {
		sound := harness.NewClient(t, m.ClientURL)
		harness.Put(t, sound, "a", m.Name)
		if got := harness.Get(t, sound, "damaged"); string(got.Kvs[0].Value) != value {
			t.Errorf("a get at the undamaged member %s: %v", m.Name, got)
		}
	}

	// Move the leadership to the damaged member. An election could do the same.
	leader, _ := harness.SplitLeader(t, c)
	if _, err := harness.NewClient(t, leader.ClientURL).MoveLeader(ctx, id); err != nil {
		t.Logf("moving leadership to the damaged member: %v", err)
	}
	harness.Await(t, "the damaged member leads", func() bool { return !slices.Contains([]uint64{0, id}, harness.StatusOf(t, client, others[0]).Leader) })
}

// damage changes one byte of a value in a store and updates its digest, as if the member had applied something else. With
// a wrong digest, the member would refuse to start.
func damage(t *testing.T, file, value string) {
	t.Helper()
	db, err := bbolt.Open(file, 0o600, &bbolt.Options{Timeout: time.Second})
	testenv.Must(t, err)
	err = db.Update(func(tx *bbolt.Tx) error {
		records := tx.Bucket([]byte("key"))
		found := false
		cursor := records.Cursor()
		for k, v := cursor.First(); k != nil; k, v = cursor.Next() {
			if at := bytes.Index(v, []byte(value)); at >= 0 {
				v = bytes.Clone(v)
				v[at+4] ^= 1
				found = true
				if err := records.Put(k, v); err != nil {
					return err
				}
			}
		}
		if !found {
			return fmt.Errorf("%s does not contain %q", file, value)
		}
		return nil
	})
	testenv.Must(t, errors.Join(err, db.Close()))
	b, err := backend.AdoptBolt(file)
	testenv.Must(t, err)
	testenv.Must(t, b.Close())
}

// TestAutoCompaction checks that history older than the retention is compacted automatically.
func TestAutoCompaction(t *testing.T) {
	t.Parallel()
	client := harness.NewClient(t, harness.StartCluster(t, 1, "--auto-compaction-retention", "1s").Endpoints()...)
	first := harness.Put(t, client, "a", "old")
	harness.Put(t, client, "a", "new")
	harness.Await(t, "the old history is not compacted", func() bool {
		_, err := client.Get(harness.Context(t), "a", clientv3.WithRev(first))
		return errors.Is(err, rpctypes.ErrCompacted)
	})
}

// TestKillWhileDefragmenting kills a member during defragmentations. It must lose no data and leave no files behind.
func TestKillWhileDefragmenting(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	m := c.Members[0]
	client := harness.NewClient(t, m.ClientURL)
	const keys = 500
	harness.Fill(t, client, keys, 32<<10)
	for round := range 4 {
		defragmenting := make(chan error, 1)
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			_, err := client.Defragment(ctx, m.ClientURL)
			defragmenting <- err
		}()
		key := fmt.Sprintf("round/%d", round)
		harness.Put(t, client, key, "acknowledged")
		time.Sleep(time.Duration(round*10) * time.Millisecond)
		m.Kill()
		cancel() // otherwise the client may retry until the member is back
		<-defragmenting
		harness.StartReady(t, m)
		harness.WantKeys(t, client, "", keys+1+round) // the client logs in again by itself
		if left, _ := filepath.Glob(filepath.Join(m.DataDir, "member", "snap", "*.defrag")); len(left) != 0 {
			t.Errorf("round %d: the defragmentation left the files %v", round, left)
		}
	}
}
