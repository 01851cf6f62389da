package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// Backup is a process of coordctl backup run.
type Backup struct {
	*exec.Cmd
	LogFile string
	ended   <-chan struct{}
}

// StartBackup runs a continuous backup into dir until the test ends.
func StartBackup(t *testing.T, dir string, endpoints []string, flags ...string) *Backup {
	t.Helper()
	args := append([]string{"backup", "run", dir, "--endpoints", strings.Join(endpoints, ","), "--dial-timeout", "2m"}, flags...)
	b := &Backup{Cmd: exec.Command(Program(t, Coordctl), args...), LogFile: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(b.LogFile)
	testenv.Must(t, err)
	defer log.Close()
	b.Stderr = log
	alive, err := local.Start(b.Cmd, nil)
	testenv.Must(t, err)
	b.ended = alive.Done()
	t.Cleanup(func() {
		b.End(t, syscall.SIGKILL)
		if t.Failed() {
			t.Logf("log of the backup:\n%s", ReadFile(t, b.LogFile))
		}
	})
	return b
}

// End sends a signal, and returns the exit code.
func (b *Backup) End(t *testing.T, signal syscall.Signal) int {
	t.Helper()
	b.Process.Signal(signal)
	select {
	case <-b.ended:
	case <-time.After(Timeout):
		t.Fatal("the backup does not end")
	}
	return b.ProcessState.ExitCode()
}

// AwaitBackedUp writes a key, and waits until the newest range of the backup has it.
func AwaitBackedUp(t *testing.T, dir string, client *clientv3.Client) (revision int64, ranges []datatool.Range) {
	t.Helper()
	revision = Put(t, client, "mark", time.Now().String())
	written := TimeOfRevision(t, client, revision)
	AwaitEvery(t, 100*time.Millisecond, "the backup does not get a write", func() bool {
		ranges, _ = datatool.ListBackup(dir)
		return len(ranges) > 0 && ranges[len(ranges)-1].LastRevision >= revision && !ranges[len(ranges)-1].LastTime.Before(written)
	})
	return revision, ranges
}

// PointInTime asks for the revision at a time, or the time of a revision, until the cluster responds.
func PointInTime(t *testing.T, client *clientv3.Client, r *coordv1.MomentRequest) (found *coordv1.MomentResponse) {
	t.Helper()
	Await(t, "the cluster does not tell a moment", func() bool {
		found, _ = coordv1.NewHistoryClient(client.ActiveConnection()).Moment(WithTimeout(t, 10*time.Second), r)
		return found != nil
	})
	return found
}

// TimeOfRevision returns when a revision was written.
func TimeOfRevision(t *testing.T, client *clientv3.Client, revision int64) time.Time {
	t.Helper()
	return time.UnixMilli(PointInTime(t, client, &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_Revision{Revision: revision}}).GetTimeMillis())
}
