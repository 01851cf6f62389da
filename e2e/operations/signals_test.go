//go:build long

package operations

import (
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestMemberSurvivesSignals checks that a member survives SIGHUP, which logrotate sends, and SIGPIPE.
func TestMemberSurvivesSignals(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGPIPE} {
		c.Members[0].Signal(sig)
	}
	harness.Put(t, harness.NewClient(t, c.Endpoints()...), "k", "v")
	select {
	case <-c.Members[0].Exited():
		t.Errorf("the member has ended with exit code %d", c.Members[0].ExitCode())
	default:
	}
}

// TestBrokenLogPipe checks that a member that logs into a broken pipe still stops cleanly.
func TestBrokenLogPipe(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	testenv.Must(t, err)
	cmd := harness.Command(t, harness.Coordd, "--data-dir", filepath.Join(t.TempDir(), "data"), "--log-level", "debug",
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:0",
		"--listen-peer-urls", "http://127.0.0.1:0")
	cmd.Stderr = writer
	testenv.Must(t, cmd.Start())
	writer.Close()
	if _, err := io.ReadFull(reader, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	reader.Close()
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM, the member ends with %v", err)
	}
}
