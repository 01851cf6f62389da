//go:build long

package disks_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// volume is the mount point of a small file system that a test has mounted.
type volume string

const volumeMebibytes = 64

func tmpfsVolume(t *testing.T, path string) volume {
	t.Helper()
	testenv.Must(t, os.MkdirAll(path, 0o700))
	testenv.Must(t, unix.Mount("none", path, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=700", volumeMebibytes)))
	t.Cleanup(func() { testenv.Must(t, unix.Unmount(path, unix.MNT_DETACH)) })
	return volume(path)
}

func ext4Volume(t *testing.T, path string) volume {
	t.Helper()
	return volume(ext4(t, path, volumeMebibytes).Path())
}

func (v volume) otherFile() string { return filepath.Join(string(v), "other") }

// leave plays another program that fills the volume up to so many free bytes.
func (v volume) leave(t *testing.T, bytes int64) {
	t.Helper()
	f, err := os.Create(v.otherFile())
	testenv.Must(t, err)
	defer f.Close()
	for size := int64(0); ; { // a member may take space between the two calls
		var s unix.Statfs_t
		testenv.Must(t, unix.Statfs(string(v), &s))
		excess := int64(s.Bavail)*s.Bsize - bytes
		if excess <= 0 {
			return
		}
		if err := unix.Fallocate(int(f.Fd()), 0, size, excess); !errors.Is(err, unix.ENOSPC) {
			testenv.Must(t, err)
			size += excess
		}
	}
}

// smallCluster is a cluster on small volumes, in which a client holds a lock.
type smallCluster struct {
	*cluster.Cluster
	volumes []volume
	client  *clientv3.Client
	lease   clientv3.LeaseID
	lock    *concurrency.Mutex
}

func startSmall(t *testing.T, size int, mount func(*testing.T, string) volume, flags ...string) *smallCluster {
	t.Helper()
	c := &smallCluster{Cluster: harness.Plan(t, cluster.Spec{Program: program(t, "coordd"), Size: size, Flags: flags})}
	for _, m := range c.Members {
		c.volumes = append(c.volumes, mount(t, m.DataDir))
	}
	t.Cleanup(c.Kill) // before the volumes go
	harness.StartAll(t, c.Members...)
	testenv.Must(t, c.EnableUsers(harness.Context(t)))
	c.client = harness.NewClient(t, c.Endpoints()...)
	c.lease = harness.GrantLease(t, c.client, 3600)
	session, err := concurrency.NewSession(c.client, concurrency.WithLease(c.lease))
	testenv.Must(t, err)
	c.lock = concurrency.NewMutex(session, "lock")
	harness.Retry(t, func(ctx context.Context) (any, error) { return nil, c.lock.Lock(ctx) })
	return c
}

// flood writes through all members at full speed, and goes on for a while after the first refusal. It reports whether
// the cluster has accepted a write.
func (c *smallCluster) flood(t *testing.T, valueBytes int, key func(writer, i int) string) bool {
	t.Helper()
	ctx, value := harness.WithTimeout(t, 3*time.Minute), strings.Repeat("v", valueBytes)
	var accepted atomic.Bool
	var writers sync.WaitGroup
	for writer := range 12 {
		writers.Go(func() {
			for i, refusals := 0, 0; refusals < 2; i++ {
				switch _, err := c.client.Put(ctx, key(writer, i), value); {
				case errors.Is(err, rpctypes.ErrNoSpace):
					refusals++
				case err == nil:
					accepted.Store(true)
				case ctx.Err() != nil || !harness.IsTransient(err):
					t.Errorf("put: %v", err)
					return
				}
			}
		})
	}
	writers.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return accepted.Load()
}

func (c *smallCluster) hasAlarm(t *testing.T) bool {
	t.Helper()
	return slices.ContainsFunc(harness.Retry(t, c.client.AlarmList).Alarms, func(a *pb.AlarmMember) bool { return a.MemberID == coordv1.DiskAlarmID })
}

// awaitRefusal waits for the alarm, and checks what must and must not work during it.
func (c *smallCluster) awaitRefusal(t *testing.T) {
	t.Helper()
	harness.Await(t, "the alarm is not raised", func() bool { return c.hasAlarm(t) })
	harness.Retry(t, func(ctx context.Context) (any, error) {
		switch _, err := c.client.Put(ctx, "new", "data"); {
		case err == nil:
			return nil, errors.New("a put has succeeded during the alarm")
		case !errors.Is(err, rpctypes.ErrNoSpace):
			return nil, err
		}
		return c.client.Txn(coordv1.WithReserve(ctx)).Then(clientv3.OpPut("work", "done")).Commit()
	}, rpctypes.ErrNoSpace) // the reserve opens once the member knows the releases of the others
	harness.Retry(t, func(ctx context.Context) (any, error) { return c.client.KeepAliveOnce(ctx, c.lease) })
	harness.WantKeys(t, c.client, "lock/", 1)
}

// awaitRoom waits until the alarm has ended by itself, and checks that all members run and agree.
func (c *smallCluster) awaitRoom(t *testing.T) {
	t.Helper()
	harness.Await(t, "the alarm does not end", func() bool { return !c.hasAlarm(t) })
	harness.Put(t, c.client, "new", "data")
	harness.CheckHashes(t, c.Cluster)
}

// deleteAndCompact deletes all data in one call, and compacts at that revision.
func (c *smallCluster) deleteAndCompact(t *testing.T) {
	t.Helper()
	deleted := harness.Retry(t, func(ctx context.Context) (*clientv3.DeleteResponse, error) {
		return c.client.Delete(ctx, "data/", clientv3.WithPrefix())
	})
	harness.Compact(t, c.client, deleted.Header.Revision)
}

// coordctl runs a command against a member, and returns all that it prints.
func coordctl(t *testing.T, m *cluster.Member, args ...string) string {
	t.Helper()
	access, err := cluster.Environ(t.TempDir())
	testenv.Must(t, err)
	cmd := harness.Command(t, harness.Coordctl, append(args, "--endpoints", m.ClientURL, "--dial-timeout=1m", "--command-timeout=1m")...)
	cmd.Env = harness.BareEnviron(access...)
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("coordctl %v: %v: %s", args, err, output)
	}
	return string(output)
}

// TestWritersFillSmallVolumes: no member stops, and a compaction alone gives the room back.
func TestWritersFillSmallVolumes(t *testing.T) {
	need(t)
	t.Parallel()
	for name, load := range map[string]struct {
		members    int
		mount      func(*testing.T, string) volume
		valueBytes int
		key        func(writer, i int) string
	}{
		"one key on tmpfs":  {2, tmpfsVolume, 512 << 10, func(_, _ int) string { return "data/key" }}, // of two, none falls behind
		"many keys on ext4": {1, ext4Volume, 20_000, func(writer, i int) string { return fmt.Sprint("data/", writer, "/", i) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startSmall(t, load.members, load.mount)
			first := c.Members[0]
			harness.AwaitLog(t, first, "fitting_quota_bytes")
			for c.flood(t, load.valueBytes, load.key) { // disarming does not let them fill the disks either
				harness.Retry(t, func(ctx context.Context) (any, error) { return c.client.AlarmDisarm(ctx, &clientv3.AlarmMember{}) })
			}
			c.awaitRefusal(t)
			harness.AwaitLog(t, first, "the disk is nearly full")
			first.Kill()
			harness.StartReady(t, first)
			c.awaitRefusal(t)

			harness.Retry(t, func(ctx context.Context) (any, error) { return c.client.Delete(ctx, c.lock.Key()) })
			c.deleteAndCompact(t)
			c.awaitRoom(t)
			harness.Retry(t, func(ctx context.Context) (any, error) { return c.client.Defragment(ctx, first.ClientURL) })
		})
	}
}

// TestDeleteAllKeysOfAFullVolume uses keys without values, whose tombstones take as much space as they do.
func TestDeleteAllKeysOfAFullVolume(t *testing.T) {
	need(t)
	t.Parallel()
	c := startSmall(t, 1, tmpfsVolume)
	c.flood(t, 0, func(writer, i int) string { return fmt.Sprintf("data/%d/%020000d", writer, i) })
	c.awaitRefusal(t)
	c.deleteAndCompact(t)
	c.awaitRoom(t)
}

func TestAnotherProgramFillsVolumes(t *testing.T) {
	need(t)
	t.Parallel()
	const left = 3 << 20
	c := startSmall(t, 3, tmpfsVolume)
	c.volumes[0].leave(t, left)
	harness.AwaitLog(t, c.Members[0], "the disk is nearly full")
	harness.Fill(t, harness.NewClient(t, c.Members[0].ClientURL), 4, 40_000) // one full disk refuses nothing

	c.volumes[1].leave(t, left)
	c.awaitRefusal(t)
	c.volumes[2].leave(t, left)
	c.awaitRefusal(t)
	harness.RemoveAll(t, c.volumes[1].otherFile(), c.volumes[2].otherFile())
	c.awaitRoom(t)

	c.Members[2].Kill() // now the majority needs the full disk
	c.awaitRefusal(t)
	harness.Await(t, "coordctl does not name the disks", func() bool {
		return harness.ContainsAll(coordctl(t, c.Members[1], "alarm", "list"), []string{
			c.Members[0].Name + ": full", c.Members[1].Name + ": has room", c.Members[2].Name + ": does not answer", "coordctl compaction",
		})
	})
	harness.RemoveAll(t, c.volumes[0].otherFile())
	harness.Await(t, "the alarm waits for the dead member", func() bool { return !c.hasAlarm(t) })
}

// TestMemberGoesOnWithoutAFreeByte lets the store grow, and deletions fill several segments of the log, after another program has
// taken both volumes.
func TestMemberGoesOnWithoutAFreeByte(t *testing.T) {
	need(t)
	t.Parallel()
	log := tmpfsVolume(t, filepath.Join(t.TempDir(), "log"))
	c := startSmall(t, 1, tmpfsVolume, "--wal-dir", filepath.Join(string(log), "wal"))
	for i := range 20 { // the tombstones of these keys take space
		harness.Put(t, c.client, fmt.Sprintf("data/%020000d", i), "")
	}
	harness.Await(t, "the store has no space in hand", func() bool {
		var s unix.Stat_t
		return unix.Stat(harness.StoreFile(c.Members[0]), &s) == nil && s.Blocks*512 >= 4<<20
	})
	harness.Await(t, "the log has no spare segment", func() bool {
		spare, _ := filepath.Glob(filepath.Join(string(log), "wal", "*.tmp"))
		return len(spare) == 1 && len(harness.ReadFile(t, spare[0])) >= 3<<20
	})
	log.leave(t, 0)
	c.volumes[0].leave(t, 0)
	c.awaitRefusal(t)
	c.deleteAndCompact(t)
	const keyBytes = 50_000
	for i := range 10 << 20 / keyBytes {
		harness.Retry(t, func(ctx context.Context) (any, error) { return c.client.Delete(ctx, strings.Repeat("k", keyBytes)) })
		if i%8 == 0 { // a member releases its log after a flush of the store, for which a snapshot waits
			harness.Retry(t, c.client.SnapshotWithVersion).Snapshot.Close()
		}
	}
	c.awaitRefusal(t)
}

// TestFullLogVolume also restores a backup that has the alarm.
func TestFullLogVolume(t *testing.T) {
	need(t)
	t.Parallel()
	log := tmpfsVolume(t, filepath.Join(t.TempDir(), "log"))
	c := startSmall(t, 1, tmpfsVolume, "--wal-dir", filepath.Join(string(log), "wal"))
	log.leave(t, 1<<20)
	c.awaitRefusal(t)
	c.deleteAndCompact(t)
	if advice := coordctl(t, c.Members[0], "alarm", "list"); !strings.Contains(advice, "compacted already") {
		t.Errorf("after a compaction, the advice is: %s", advice)
	}
	backup := filepath.Join(t.TempDir(), "backup.db")
	coordctl(t, c.Members[0], "snapshot", "save", backup)
	restored := harness.StartRestored(t, cluster.Spec{Program: program(t, "coordd"), Size: 1}, backup)
	harness.Put(t, harness.NewClient(t, restored.Endpoints()...), "new", "data")
	harness.RemoveAll(t, log.otherFile())
	c.awaitRoom(t)
}
