package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/local"
	"github.com/coordd/coordd/coordd/backup"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/proto/coordv1"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// backupRun is a process of coordctl backup run.
type backupRun struct {
	*exec.Cmd
	logFile string
	ended   <-chan struct{}
}

func startBackup(t *testing.T, dir string, endpoints []string, flags ...string) *backupRun {
	t.Helper()
	args := append([]string{"backup", "run", dir, "--endpoints", strings.Join(endpoints, ","), "--dial-timeout", "2m"}, flags...)
	b := &backupRun{Cmd: exec.Command(program(t, coordctl), args...), logFile: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(b.logFile)
	must(t, err)
	defer log.Close()
	b.Stderr = log
	alive, err := local.Start(b.Cmd, nil)
	must(t, err)
	b.ended = alive.Done()
	t.Cleanup(func() {
		if b.end(t, syscall.SIGKILL); t.Failed() {
			t.Logf("log of the backup:\n%s", read(t, b.logFile))
		}
	})
	return b
}

// end sends a signal, and returns the exit code.
func (b *backupRun) end(t *testing.T, signal syscall.Signal) int {
	t.Helper()
	b.Process.Signal(signal)
	select {
	case <-b.ended:
	case <-time.After(patience):
		t.Fatal("the backup does not end")
	}
	return b.ProcessState.ExitCode()
}

// awaitBackedUp writes a key, and waits until the newest range of the backup has it.
func awaitBackedUp(t *testing.T, dir string, client *clientv3.Client) (revision int64, ranges []backup.Range) {
	t.Helper()
	revision = put(t, client, "mark", time.Now().String())
	written := timeOfRevision(t, client, revision)
	awaitEvery(t, 100*time.Millisecond, "the backup does not get a write", func() bool {
		ranges, _ = backup.OSDir(dir).List()
		return len(ranges) > 0 && ranges[len(ranges)-1].LastRevision >= revision && !ranges[len(ranges)-1].LastTime.Before(written)
	})
	return revision, ranges
}

func askMoment(t *testing.T, client *clientv3.Client, r *coordv1.MomentRequest) (found *coordv1.MomentResponse) {
	t.Helper()
	await(t, "the cluster does not tell a moment", func() bool {
		found, _ = coordv1.NewHistoryClient(client.ActiveConnection()).Moment(within(t, 10*time.Second), r)
		return found != nil
	})
	return found
}

func timeOfRevision(t *testing.T, client *clientv3.Client, revision int64) time.Time {
	t.Helper()
	return time.UnixMilli(askMoment(t, client, &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_Revision{Revision: revision}}).GetTimeMillis())
}

// checkRestored compares the history of restored members with the original up to a revision. After it, there must be only
// the new epoch.
func checkRestored(t *testing.T, restored *cluster.Cluster, original *cluster.Member, revision int64) {
	t.Helper()
	client := newClient(t, restored.Endpoints()...)
	want := hashOf(t, newClient(t, original.ClientURL), original, revision)
	for _, m := range restored.Members {
		if got := hashOf(t, client, m, revision); got != want {
			t.Errorf("%s has the hash %d at revision %d, want %d", m.Name, got, revision, want)
		}
	}
	if now := get(t, client, "mark").Header.Revision; now != revision+1 {
		t.Errorf("the restored cluster is at revision %d, want %d", now, revision+1)
	}
}

// TestContinuousBackup runs two backups into one directory, under load. One is killed and started again, and the member of
// the other one is killed. Moments between are restored.
func TestContinuousBackup(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 3), filepath.Join(t.TempDir(), "backup")
	endpoints := c.Endpoints()
	client := newClient(t, endpoints[1:]...)
	l := startLoad(t, c, endpoints[1:]...)
	first, second := startBackup(t, dir, endpoints), startBackup(t, dir, endpoints[1:])
	awaitBackedUp(t, dir, client)
	lease := grantLease(t, client, 3600)
	put(t, client, "leased", "v", clientv3.WithLease(lease))
	l.rush(t)
	early, _ := awaitBackedUp(t, dir, client)
	l.rush(t)
	second.end(t, syscall.SIGKILL)
	c.Members[0].Kill()
	l.rush(t)
	late, _ := awaitBackedUp(t, dir, client)
	second = startBackup(t, dir, endpoints[1:])
	if code := first.end(t, syscall.SIGTERM); code != 0 {
		t.Errorf("after SIGTERM, the exit code is %d", code)
	}
	l.stop()
	_, ranges := awaitBackedUp(t, dir, client)
	second.end(t, syscall.SIGTERM)
	if all, _ := os.ReadDir(dir); len(all) != 1 {
		t.Errorf("the backups made the series %v, want one", all)
	}
	mustRun(t, coordctl, "backup", "verify", dir)

	// A slow machine may cause a gap, so the moments are the nearest ones in a range.
	nearest := func(revision int64) int64 {
		return max(revision, ranges[slices.IndexFunc(ranges, func(r backup.Range) bool { return r.LastRevision >= revision })].FirstRevision)
	}
	restored := startRestored(t, cluster.Spec{Size: 3}, dir, "--rev", fmt.Sprint(nearest(early)))
	checkRestored(t, restored, c.Members[1], nearest(early))
	if left, err := newClient(t, restored.Endpoints()...).TimeToLive(within(t, patience), lease, clientv3.WithAttachedKeys()); err != nil || len(left.Keys) != 1 {
		t.Errorf("the restored lease is %v, %v; want it with its key", left, err)
	}
	restored.Kill()

	at := timeOfRevision(t, client, nearest(late))
	then := askMoment(t, client, &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: at.UnixMilli()}})
	restored = startRestored(t, cluster.Spec{}, dir, "--at", at.Format(backup.TimeFormat))
	checkRestored(t, restored, c.Members[1], then.GetRevision())
	if got := timeOfRevision(t, newClient(t, restored.Endpoints()...), early); !got.Equal(timeOfRevision(t, client, early)) {
		t.Errorf("in the restored cluster, revision %d has another time: %v", early, got)
	}
}

// TestBackupHealsAGap stops a backup until its member has dropped the log, and has restarted.
func TestBackupHealsAGap(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1, "--snapshot-catchup-entries", "10"), t.TempDir()
	m, client := c.Members[0], newClient(t, c.Endpoints()...)
	b := startBackup(t, dir, c.Endpoints())
	before, _ := awaitBackedUp(t, dir, client)
	b.end(t, syscall.SIGTERM)
	for range 200 {
		put(t, client, "missed", "")
	}
	m.Stop()
	startReady(t, m)
	client = newClient(t, c.Endpoints()...)
	saveSnapshot(t, coordctl, m) // waits for a flush, which drops the log
	b = startBackup(t, dir, c.Endpoints())
	last, ranges := awaitBackedUp(t, dir, client)
	b.end(t, syscall.SIGTERM)
	bases, _ := filepath.Glob(dir + "/*/*.db")
	if len(bases) != 1 || len(ranges) != 2 {
		t.Fatalf("the backup has the bases %v and the ranges %v, want one base and two ranges", bases, ranges)
	}
	mustRun(t, coordctl, "snapshot", "status", bases[0])
	checkRestored(t, startRestored(t, cluster.Spec{}, dir), m, last)

	var listed struct{ Ranges []backup.Range }
	must(t, json.Unmarshal([]byte(mustRun(t, coordctl, "backup", "list", dir, "-w", "json")), &listed))
	restore := []string{"snapshot", "restore", dir, "--data-dir", t.TempDir()}
	for _, outside := range []string{fmt.Sprint("--rev=", before+100), fmt.Sprint("--rev=", last+1), "--at=2999-01-01"} {
		mustExitWith(t, 1, append(restore, outside), listed.Ranges[0].String(), listed.Ranges[1].String())
	}
	deltas, _ := filepath.Glob(dir + "/*/*.delta")
	write(t, deltas[0], read(t, deltas[0])[1:])
	mustExitWith(t, 1, restore, deltas[0]+" is damaged", listed.Ranges[0].String())
	mustExitWith(t, 6, []string{"backup", "verify", dir}, deltas[0]+" is damaged")
}

// TestBackupOfARestoredCluster restores a cluster from its running backup, with the same addresses and the same ID.
func TestBackupOfARestoredCluster(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1), t.TempDir()
	m, client := c.Members[0], newClient(t, c.Endpoints()...)
	startBackup(t, dir, c.Endpoints())
	good, _ := awaitBackedUp(t, dir, client)
	awaitBackedUp(t, dir, client)
	m.Kill()
	restore(t, coordctl, dir, c, c.Members, "--rev", fmt.Sprint(good))
	startReady(t, m)
	await(t, "the backup begins no new series", func() bool {
		ranges, _ := backup.OSDir(dir).List()
		return len(ranges) > 1
	})
	last, ranges := awaitBackedUp(t, dir, newClient(t, c.Endpoints()...))
	if len(ranges) != 2 || ranges[0].Series == ranges[1].Series || ranges[0].LastRevision != good+1 {
		t.Fatalf("the ranges are %v, want one series for each cluster", ranges)
	}
	mustExitWith(t, 1, []string{"snapshot", "restore", dir, "--data-dir", t.TempDir(), "--rev", fmt.Sprint(good + 1)}, "several series")
	checkRestored(t, startRestored(t, cluster.Spec{}, filepath.Join(dir, ranges[1].Series)), m, last)
}

// TestMemberKnowsItsBackup checks that a backup that has stopped is still known after a restart.
func TestMemberKnowsItsBackup(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1), t.TempDir()
	m, url := c.Members[0], c.Endpoints()[0]
	b := startBackup(t, dir, c.Endpoints())
	revision, _ := awaitBackedUp(t, dir, newClient(t, url))
	metric := fmt.Sprintf("\ncoordd_backup_revision %d\n", revision)
	awaitEvery(t, 200*time.Millisecond, "the member does not hear of the backup", func() bool { return strings.Contains(scrape(t, url), metric) })
	b.end(t, syscall.SIGKILL)
	m.Kill()
	startReady(t, m)
	if got := scrape(t, url); !strings.Contains(got, metric) || strings.Contains(got, "\ncoordd_backup_age_seconds 0\n") {
		t.Errorf("after a restart, the metrics lack %q or an age", metric)
	}
	mustExitWith(t, 0, []string{"--endpoints", url, "endpoint", "status", "-w", "table"}, fmt.Sprintf("The continuous backup has revision %d", revision))
}

// TestBackupEndsWithItsPermission revokes the role of a running backup.
func TestBackupEndsWithItsPermission(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1), t.TempDir()
	client := newClient(t, c.Endpoints()...)
	addAdmin(t, client, "saver")
	b := startBackup(t, dir, c.Endpoints(), "--user", "saver:saver")
	permitted, _ := awaitBackedUp(t, dir, client)
	_, err := client.UserRevokeRole(within(t, patience), "saver", "root")
	must(t, err)
	put(t, client, "secret", "v")
	if code := b.end(t, 0); code != 1 || !strings.Contains(string(read(t, b.logFile)), "Error: etcdserver: permission denied") {
		t.Errorf("the backup ended with exit code %d, want 1 and the reason", code)
	}
	if ranges, err := backup.OSDir(dir).List(); err != nil || ranges[len(ranges)-1].LastRevision != permitted {
		t.Errorf("the backup has %v, %v; want nothing after revision %d", ranges, err, permitted)
	}
}

// TestBackupsAreLimited opens streams until the member refuses one.
func TestBackupsAreLimited(t *testing.T) {
	t.Parallel()
	history := coordv1.NewHistoryClient(newClient(t, startCluster(t, 1).Endpoints()...).ActiveConnection())
	for open := 0; open <= 16; open++ {
		stream, err := history.Follow(within(t, patience), &coordv1.FollowRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if want := map[bool]codes.Code{true: codes.ResourceExhausted}[open == 16]; status.Code(err) != want {
			t.Fatalf("with %d backups, the next one gets %v, want %v", open, err, want)
		}
	}
}
