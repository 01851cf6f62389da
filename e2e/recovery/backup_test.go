//go:build long

package recovery

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// checkRestored compares the history of restored members with the original up to a revision. After it, there must be only
// the new epoch.
func checkRestored(t *testing.T, restored *cluster.Cluster, original *cluster.Member, revision int64) {
	t.Helper()
	client := harness.NewClient(t, restored.Endpoints()...)
	want := harness.HashOf(t, harness.NewClient(t, original.ClientURL), original, revision)
	for _, m := range restored.Members {
		if got := harness.HashOf(t, client, m, revision); got != want {
			t.Errorf("%s has the hash %d at revision %d, want %d", m.Name, got, revision, want)
		}
	}
	if now, want := harness.Get(t, client, "mark").Header.Revision, revision+datatool.DefaultBumpRevision+1; now != want {
		t.Errorf("the restored cluster is at revision %d, want %d", now, want)
	}
}

// TestContinuousBackup runs two backups into one directory, under load. One is killed and started again, and the member of
// the other one is killed. Moments between are restored.
func TestContinuousBackup(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 3), filepath.Join(t.TempDir(), "backup")
	endpoints := c.Endpoints()
	client := harness.NewClient(t, endpoints[1:]...)
	l := harness.StartLoad(t, c, endpoints[1:]...)
	first, second := harness.StartBackup(t, dir, endpoints), harness.StartBackup(t, dir, endpoints[1:])
	harness.AwaitBackedUp(t, dir, client)
	lease := harness.GrantLease(t, client, 3600)
	harness.Put(t, client, "leased", "v", clientv3.WithLease(lease))
	l.Rush(t)
	early, _ := harness.AwaitBackedUp(t, dir, client)
	l.Rush(t)
	second.End(t, syscall.SIGKILL)
	c.Members[0].Kill()
	l.Rush(t)
	late, _ := harness.AwaitBackedUp(t, dir, client)
	second = harness.StartBackup(t, dir, endpoints[1:])
	if code := first.End(t, syscall.SIGTERM); code != 0 {
		t.Errorf("after SIGTERM, the exit code is %d", code)
	}
	l.Stop()
	_, ranges := harness.AwaitBackedUp(t, dir, client)
	second.End(t, syscall.SIGTERM)
	if all, _ := os.ReadDir(dir); len(all) != 1 {
		t.Errorf("the backups made the series %v, want one", all)
	}
	harness.MustRun(t, harness.Coordctl, "backup", "verify", dir)

	// A slow machine may cause a gap, so the moments are the nearest ones in a range.
	nearest := func(revision int64) int64 {
		return max(revision, ranges[slices.IndexFunc(ranges, func(r datatool.Range) bool { return r.LastRevision >= revision })].FirstRevision)
	}
	restored := harness.StartRestored(t, cluster.Spec{Size: 3}, dir, "--rev", fmt.Sprint(nearest(early)))
	checkRestored(t, restored, c.Members[1], nearest(early))
	if left, err := harness.NewClient(t, restored.Endpoints()...).TimeToLive(harness.Context(t), lease, clientv3.WithAttachedKeys()); err != nil || len(left.Keys) != 1 {
		t.Errorf("the restored lease is %v, %v; want it with its key", left, err)
	}
	restored.Kill()

	at := harness.TimeOfRevision(t, client, nearest(late))
	then := harness.PointInTime(t, client, &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: at.UnixMilli()}})
	restored = harness.StartRestored(t, cluster.Spec{}, dir, "--at", at.Format(datatool.TimeFormat))
	checkRestored(t, restored, c.Members[1], then.GetRevision())
	if got := harness.TimeOfRevision(t, harness.NewClient(t, restored.Endpoints()...), early); !got.Equal(harness.TimeOfRevision(t, client, early)) {
		t.Errorf("in the restored cluster, revision %d has another time: %v", early, got)
	}
}

// TestBackupHealsAGap stops a backup until its member has dropped the log, and has restarted.
func TestBackupHealsAGap(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 1, "--snapshot-catchup-entries", "10"), t.TempDir()
	m, client := c.Members[0], harness.NewClient(t, c.Endpoints()...)
	b := harness.StartBackup(t, dir, c.Endpoints())
	before, _ := harness.AwaitBackedUp(t, dir, client)
	b.End(t, syscall.SIGTERM)
	for range 200 {
		harness.Put(t, client, "missed", "")
	}
	m.Stop()
	harness.StartReady(t, m)
	client = harness.NewClient(t, c.Endpoints()...)
	harness.SaveSnapshot(t, harness.Coordctl, m) // waits for a flush, which drops the log
	b = harness.StartBackup(t, dir, c.Endpoints())
	last, ranges := harness.AwaitBackedUp(t, dir, client)
	b.End(t, syscall.SIGTERM)
	bases, _ := filepath.Glob(dir + "/*/*.db")
	if len(bases) != 1 || len(ranges) != 2 {
		t.Fatalf("the backup has the bases %v and the ranges %v, want one base and two ranges", bases, ranges)
	}
	harness.MustRun(t, harness.Coordctl, "snapshot", "status", bases[0])
	checkRestored(t, harness.StartRestored(t, cluster.Spec{}, dir), m, last)

	var listed struct{ Ranges []datatool.Range }
	testenv.Must(t, json.Unmarshal([]byte(harness.MustRun(t, harness.Coordctl, "backup", "list", dir, "-w", "json")), &listed))
	restore := []string{"snapshot", "restore", dir, "--data-dir", t.TempDir()}
	for _, outside := range []string{fmt.Sprint("--rev=", before+100), fmt.Sprint("--rev=", last+1), "--at=2999-01-01"} {
		harness.MustExitWith(t, 1, append(restore, outside), listed.Ranges[0].String(), listed.Ranges[1].String())
	}
	deltas, _ := filepath.Glob(dir + "/*/*.delta")
	harness.WriteFile(t, deltas[0], harness.ReadFile(t, deltas[0])[1:])
	harness.MustExitWith(t, 1, restore, deltas[0]+" is damaged", listed.Ranges[0].String())
	harness.MustExitWith(t, 6, []string{"backup", "verify", dir}, deltas[0]+" is damaged")
}

// TestBackupOfARestoredCluster restores a cluster from its running backup, with the same addresses and the same ID.
func TestBackupOfARestoredCluster(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 1), t.TempDir()
	m, client := c.Members[0], harness.NewClient(t, c.Endpoints()...)
	harness.StartBackup(t, dir, c.Endpoints())
	good, _ := harness.AwaitBackedUp(t, dir, client)
	harness.AwaitBackedUp(t, dir, client)
	m.Kill()
	harness.Restore(t, harness.Coordctl, dir, c, c.Members, "--rev", fmt.Sprint(good))
	harness.StartReady(t, m)
	harness.Await(t, "the backup begins no new series", func() bool {
		ranges, _ := datatool.ListBackup(dir)
		return len(ranges) > 1
	})
	last, ranges := harness.AwaitBackedUp(t, dir, harness.NewClient(t, c.Endpoints()...))
	if len(ranges) != 2 || ranges[0].Series == ranges[1].Series || ranges[0].LastRevision != good+1 {
		t.Fatalf("the ranges are %v, want one series for each cluster", ranges)
	}
	harness.MustExitWith(t, 1, []string{"snapshot", "restore", dir, "--data-dir", t.TempDir(), "--rev", fmt.Sprint(good + 1)}, "give the directory of the first")
	checkRestored(t, harness.StartRestored(t, cluster.Spec{}, filepath.Join(dir, ranges[1].Series)), m, last)
}

// TestNewestStateAfterARestoreOfTheEnd checks that nobody has to choose a series, because the second one continues the first.
func TestNewestStateAfterARestoreOfTheEnd(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 1), t.TempDir()
	m := c.Members[0]
	b := harness.StartBackup(t, dir, c.Endpoints())
	harness.AwaitBackedUp(t, dir, harness.NewClient(t, c.Endpoints()...))
	b.End(t, syscall.SIGTERM)
	m.Kill()

	harness.Restore(t, harness.Coordctl, dir, c, c.Members)
	harness.StartReady(t, m)
	harness.StartBackup(t, dir, c.Endpoints())
	last, _ := harness.AwaitBackedUp(t, dir, harness.NewClient(t, c.Endpoints()...))
	checkRestored(t, harness.StartRestored(t, cluster.Spec{}, dir), m, last)
}

func TestMembersOfDifferentMomentsSaySo(t *testing.T) {
	t.Parallel()
	old, dir := harness.StartCluster(t, 1), t.TempDir()
	client := harness.NewClient(t, old.Endpoints()...)
	harness.StartBackup(t, dir, old.Endpoints())
	c := harness.Plan(t, cluster.Spec{Size: 2})
	for i, m := range c.Members {
		_, ranges := harness.AwaitBackedUp(t, dir, client)
		harness.Restore(t, harness.Coordctl, dir, c, c.Members[i:i+1], "--at", ranges[0].LastTime.Format(datatool.TimeFormat))
		testenv.Must(t, m.Start())
	}
	for _, m := range c.Members {
		harness.AwaitLog(t, m, "If they were restored, they may have different states")
	}
}

// TestMemberKnowsItsBackup checks that a backup that has stopped is still known after a restart.
func TestMemberKnowsItsBackup(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 1), t.TempDir()
	m, url := c.Members[0], c.Endpoints()[0]
	b := harness.StartBackup(t, dir, c.Endpoints())
	revision, _ := harness.AwaitBackedUp(t, dir, harness.NewClient(t, url))
	metric := fmt.Sprintf("\ncoordd_backup_revision %d\n", revision)
	harness.AwaitEvery(t, 200*time.Millisecond, "the member does not hear of the backup", func() bool { return strings.Contains(harness.Scrape(t, url), metric) })
	b.End(t, syscall.SIGKILL)
	m.Kill()
	harness.StartReady(t, m)
	if got := harness.Scrape(t, url); !strings.Contains(got, metric) || strings.Contains(got, "\ncoordd_backup_age_seconds 0\n") {
		t.Errorf("after a restart, the metrics lack %q or an age", metric)
	}
	harness.MustExitWith(t, 0, []string{"--endpoints", url, "endpoint", "status", "-w", "table"}, fmt.Sprintf("The continuous backup has revision %d", revision))
}

// TestBackupEndsWithItsPermission revokes the role of a running backup.
func TestBackupEndsWithItsPermission(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartCluster(t, 1), t.TempDir()
	client := harness.NewClient(t, c.Endpoints()...)
	harness.AddAdmin(t, client, "saver")
	b := harness.StartBackup(t, dir, c.Endpoints(), "--user", "saver:saver")
	permitted, _ := harness.AwaitBackedUp(t, dir, client)
	_, err := client.UserRevokeRole(harness.Context(t), "saver", "root")
	testenv.Must(t, err)
	harness.Put(t, client, "secret", "v")
	if code := b.End(t, 0); code != 1 || !strings.Contains(string(harness.ReadFile(t, b.LogFile)), "Error: etcdserver: permission denied") {
		t.Errorf("the backup ended with exit code %d, want 1 and the reason", code)
	}
	if ranges, err := datatool.ListBackup(dir); err != nil || ranges[len(ranges)-1].LastRevision != permitted {
		t.Errorf("the backup has %v, %v; want nothing after revision %d", ranges, err, permitted)
	}
}

// TestBackupsAreLimited opens streams until the member refuses one.
func TestBackupsAreLimited(t *testing.T) {
	t.Parallel()
	history := coordv1.NewHistoryClient(harness.NewClient(t, harness.StartCluster(t, 1).Endpoints()...).ActiveConnection())
	for open := 0; open <= 16; open++ {
		stream, err := history.Follow(harness.Context(t), &coordv1.FollowRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if want := map[bool]codes.Code{true: codes.ResourceExhausted}[open == 16]; status.Code(err) != want {
			t.Fatalf("with %d backups, the next one gets %v, want %v", open, err, want)
		}
	}
}
