// Package harness runs coordd for the suites of e2e as users run it: real processes, sockets and disks, and the official
// client. Its functions fail the test on an error, and retry calls that a busy machine makes fail.
package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// Timeout limits each wait for something that must happen, also on a busy machine.
const Timeout = 2 * time.Minute

// Main lets the commands and HTTP clients of all tests reach members as those of operators do. Tests mostly wait for
// elections and leases, so by default one more runs at once than there are CPUs.
func Main(m *testing.M) {
	dir, err := os.MkdirTemp("", "e2e-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	err = errors.Join(
		cluster.SetUpClients(dir),
		os.Setenv("ETCDCTL_DIAL_TIMEOUT", Timeout.String()),
		os.Setenv("ETCDCTL_COMMAND_TIMEOUT", Timeout.String()),
	)
	if err != nil {
		panic(err)
	}
	testenv.SetParallel(runtime.GOMAXPROCS(0) + 1)
	m.Run()
}

// Context returns a context for one step of a test. It ends after [Timeout].
func Context(t testing.TB) context.Context { return WithTimeout(t, Timeout) }

// WithTimeout is [Context] with another timeout.
func WithTimeout(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// Await waits until a condition holds. If it never does, the test fails with the message failure.
func Await(t *testing.T, failure string, holds func() bool) {
	t.Helper()
	AwaitEvery(t, 20*time.Millisecond, failure, holds)
}

// AwaitEvery is [Await] with another interval between two checks.
func AwaitEvery(t *testing.T, interval time.Duration, failure string, holds func() bool) {
	t.Helper()
	for ctx := Context(t); !holds(); time.Sleep(interval) {
		if ctx.Err() != nil {
			t.Fatal(failure)
		}
	}
}

// FreeAddress returns a free address of loopback, reserved for this process.
func FreeAddress(t *testing.T) string {
	t.Helper()
	taken, err := local.TakePorts(1)
	testenv.Must(t, err)
	return fmt.Sprintf("127.0.0.1:%d", taken[0])
}

// ReadFile returns the content of a file.
func ReadFile(t *testing.T, file string) []byte {
	t.Helper()
	data, err := os.ReadFile(file)
	testenv.Must(t, err)
	return data
}

// WriteFile writes a file that only its owner can read.
func WriteFile(t *testing.T, file string, data []byte) {
	t.Helper()
	testenv.Must(t, os.WriteFile(file, data, 0o600))
}

// RemoveAll removes files and directories.
func RemoveAll(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		testenv.Must(t, os.RemoveAll(name))
	}
}

// FlipBit changes one bit of a file.
func FlipBit(t *testing.T, file string, at int64) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	testenv.Must(t, err)
	defer f.Close()
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	testenv.Must(t, err)
	b[0] ^= 0x10
	_, err = f.WriteAt(b, at)
	testenv.Must(t, err)
}
