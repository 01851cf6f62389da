package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/backup"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/proto/coordv1"
)

// backupRun is a process of coordctl backup run.
type backupRun struct {
	*exec.Cmd
	logFile string
	ended   chan struct{}
}

func startBackup(t *testing.T, dir string, endpoints []string, flags ...string) *backupRun {
	t.Helper()
	args := append([]string{"backup", "run", dir, "--endpoints", strings.Join(endpoints, ","), "--dial-timeout", "10s"}, flags...)
	b := &backupRun{exec.Command(program(t, "bin/coordctl"), args...), filepath.Join(t.TempDir(), "log"), make(chan struct{})}
	log, err := os.Create(b.logFile)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	b.Stderr, b.SysProcAttr = log, cluster.Apart()
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { b.Wait(); close(b.ended) }()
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
	case <-time.After(time.Minute):
		t.Fatal("the backup does not end")
	}
	return b.ProcessState.ExitCode()
}

// awaitBackedUp writes a key, and waits until the newest range of the backup has it.
func awaitBackedUp(t *testing.T, dir string, client *clientv3.Client) (revision int64, ranges []backup.Range) {
	t.Helper()
	await(t, "the cluster takes no write", func() bool {
		put, err := client.Put(within(t, 10*time.Second), "mark", time.Now().String())
		if err == nil {
			revision = put.Header.Revision
		}
		return err == nil
	})
	written := timeOfRevision(t, client, revision)
	await(t, "the backup does not get a write", func() bool {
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

// mustExitWith runs coordctl, which must end with an exit code and say some texts.
func mustExitWith(t *testing.T, code int, args []string, texts ...string) {
	t.Helper()
	out, err := exec.CommandContext(within(t, time.Minute), program(t, "bin/coordctl"), args...).CombinedOutput()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(string(out), text) }) {
		t.Errorf("coordctl %s: %v\n%s\nwant exit code %d and %q", strings.Join(args, " "), err, out, code, texts)
	}
}

// restoreMoment starts a new cluster from a moment of a backup.
func restoreMoment(t *testing.T, dir string, size int, flags ...string) *cluster.Cluster {
	t.Helper()
	c, err := cluster.Plan(cluster.Spec{Program: program(t, "bin/coordd"), Size: size, Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range c.Members {
		mustRun(t, within(t, time.Minute), "bin/coordctl", append(restoreArgs(dir, c, m), flags...)...)
	}
	return runPlanned(t, c)
}

// checkRestored compares the history of restored members with the original up to a revision. After it, there must be only
// the new epoch.
func checkRestored(t *testing.T, restored *cluster.Cluster, original *cluster.Member, revision int64) {
	t.Helper()
	ctx, client := within(t, time.Minute), newClient(t, restored.Endpoints()...)
	want, err := awaitHash(ctx, newClient(t, original.ClientURL), original.ClientURL, revision)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range restored.Members {
		if got, err := awaitHash(ctx, client, m.ClientURL, revision); err != nil || got != want {
			t.Errorf("%s has the hash %d at revision %d, want %d: %v", m.Name, got, revision, want, err)
		}
	}
	if now, err := client.Get(ctx, "mark"); err != nil || now.Header.Revision != revision+1 {
		t.Errorf("the restored cluster answers %v, %v; want revision %d", now, err, revision+1)
	}
}

// TestContinuousBackup runs two backups into one directory, under load. One is killed and started again, and the member of
// the other one is killed. Moments between are restored.
func TestContinuousBackup(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 3), filepath.Join(t.TempDir(), "backup")
	endpoints, ctx := c.Endpoints(), within(t, 3*time.Minute)
	client := newClient(t, endpoints[1:]...)
	var writers []*writer
	for i := range 4 {
		writers = append(writers, startWriter(t, client, fmt.Sprint("load/", i)))
	}
	first, second := startBackup(t, dir, endpoints), startBackup(t, dir, endpoints[1:])
	awaitBackedUp(t, dir, client)
	lease, err := client.Grant(ctx, 3600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}
	early, _ := awaitBackedUp(t, dir, client)
	second.end(t, syscall.SIGKILL)
	c.Members[0].Kill()
	late, _ := awaitBackedUp(t, dir, client)
	second = startBackup(t, dir, endpoints[1:])
	if code := first.end(t, syscall.SIGTERM); code != 0 {
		t.Errorf("after SIGTERM, the exit code is %d", code)
	}
	for _, w := range writers {
		w.end()
	}
	_, ranges := awaitBackedUp(t, dir, client)
	second.end(t, syscall.SIGTERM)
	if all, _ := os.ReadDir(dir); len(all) != 1 {
		t.Errorf("the backups made the series %v, want one", all)
	}
	mustRun(t, ctx, "bin/coordctl", "backup", "verify", dir)

	// A slow machine may cause a gap, so the moments are the nearest ones in a range.
	nearest := func(revision int64) int64 {
		return max(revision, ranges[slices.IndexFunc(ranges, func(r backup.Range) bool { return r.LastRevision >= revision })].FirstRevision)
	}
	restored := restoreMoment(t, dir, 3, "--rev", fmt.Sprint(nearest(early)))
	checkRestored(t, restored, c.Members[1], nearest(early))
	if left, err := newClient(t, restored.Endpoints()...).TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()); err != nil || len(left.Keys) != 1 {
		t.Errorf("the restored lease is %v, %v; want it with its key", left, err)
	}
	restored.Kill()

	at := timeOfRevision(t, client, nearest(late))
	then := askMoment(t, client, &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: at.UnixMilli()}})
	restored = restoreMoment(t, dir, 1, "--at", at.Format(backup.TimeFormat))
	checkRestored(t, restored, c.Members[1], then.GetRevision())
	if got := timeOfRevision(t, newClient(t, restored.Endpoints()...), early); !got.Equal(timeOfRevision(t, client, early)) {
		t.Errorf("in the restored cluster, revision %d has another time: %v", early, got)
	}
}

// TestBackupHealsAGap stops a backup until its member has dropped the log, and has restarted.
func TestBackupHealsAGap(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1, "--snapshot-catchup-entries", "10"), t.TempDir()
	m, client, ctx := c.Members[0], newClient(t, c.Endpoints()...), within(t, 2*time.Minute)
	b := startBackup(t, dir, c.Endpoints())
	before, _ := awaitBackedUp(t, dir, client)
	b.end(t, syscall.SIGTERM)
	w := startWriter(t, client, "load")
	w.await(t, 200)
	w.end()
	m.Stop()
	runPlanned(t, c)
	client = newClient(t, c.Endpoints()...)
	mustRun(t, ctx, "bin/coordctl", "--endpoints", m.ClientURL, "snapshot", "save", t.TempDir()+"/db") // waits for a flush, which drops the log
	b = startBackup(t, dir, c.Endpoints())
	last, ranges := awaitBackedUp(t, dir, client)
	b.end(t, syscall.SIGTERM)
	bases, _ := filepath.Glob(dir + "/*/*.db")
	if len(bases) != 1 || len(ranges) != 2 {
		t.Fatalf("the backup has the bases %v and the ranges %v, want one base and two ranges", bases, ranges)
	}
	mustRun(t, ctx, "bin/coordctl", "snapshot", "status", bases[0])
	checkRestored(t, restoreMoment(t, dir, 1), m, last)

	var listed struct{ Ranges []backup.Range }
	if err := json.Unmarshal([]byte(mustRun(t, ctx, "bin/coordctl", "backup", "list", dir, "-w", "json")), &listed); err != nil {
		t.Fatal(err)
	}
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
	m, client, ctx := c.Members[0], newClient(t, c.Endpoints()...), within(t, 2*time.Minute)
	startBackup(t, dir, c.Endpoints())
	good, _ := awaitBackedUp(t, dir, client)
	awaitBackedUp(t, dir, client)
	m.Kill()
	if err := os.RemoveAll(m.DataDir); err != nil {
		t.Fatal(err)
	}
	mustRun(t, ctx, "bin/coordctl", append(restoreArgs(dir, c, m), "--rev", fmt.Sprint(good))...)
	runPlanned(t, c)
	await(t, "the backup begins no new series", func() bool {
		ranges, _ := backup.OSDir(dir).List()
		return len(ranges) > 1
	})
	last, ranges := awaitBackedUp(t, dir, newClient(t, c.Endpoints()...))
	if len(ranges) != 2 || ranges[0].Series == ranges[1].Series || ranges[0].LastRevision != good+1 {
		t.Fatalf("the ranges are %v, want one series for each cluster", ranges)
	}
	mustExitWith(t, 1, []string{"snapshot", "restore", dir, "--data-dir", t.TempDir(), "--rev", fmt.Sprint(good + 1)}, "several series")
	checkRestored(t, restoreMoment(t, filepath.Join(dir, ranges[1].Series), 1), m, last)
}

// TestBackupEndsWithItsPermission revokes the role of a running backup.
func TestBackupEndsWithItsPermission(t *testing.T) {
	t.Parallel()
	c, dir := startCluster(t, 1), t.TempDir()
	client, ctx := newClient(t, c.Endpoints()...), within(t, time.Minute)
	_, errUser := client.UserAdd(ctx, "saver", "secret")
	_, errRole := client.UserGrantRole(ctx, "saver", "root")
	if err := errors.Join(errUser, errRole); err != nil {
		t.Fatal(err)
	}
	b := startBackup(t, dir, c.Endpoints(), "--user", "saver:secret")
	permitted, _ := awaitBackedUp(t, dir, client)
	_, errRole = client.UserRevokeRole(ctx, "saver", "root")
	_, errPut := client.Put(ctx, "secret", "v")
	if err := errors.Join(errRole, errPut); err != nil {
		t.Fatal(err)
	}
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
		stream, err := history.Follow(within(t, time.Minute), &coordv1.FollowRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if want := map[bool]codes.Code{true: codes.ResourceExhausted}[open == 16]; status.Code(err) != want {
			t.Fatalf("with %d backups, the next one gets %v, want %v", open, err, want)
		}
	}
}
