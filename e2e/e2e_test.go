// Package e2e tests coordd as users run it: real processes, sockets, disks and faults, and the official client. Each
// checker has a test in which it must complain.
package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/local/ports"
	"github.com/coordd/coordd/e2e/cluster"
)

// patience limits each wait for something that must happen, also on a busy machine.
const patience = 2 * time.Minute

// TestMain lets the commands and HTTP clients of all tests reach members as those of operators do. Tests mostly wait for
// elections and leases, so by default more of them run at once than there are processors.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "e2e-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	err = errors.Join(
		cluster.Equip(dir),
		os.Setenv("ETCDCTL_DIAL_TIMEOUT", patience.String()),
		os.Setenv("ETCDCTL_COMMAND_TIMEOUT", patience.String()),
		flag.Set("test.parallel", fmt.Sprint(3*runtime.GOMAXPROCS(0))),
	)
	if err != nil {
		panic(err)
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// within returns a context for one step of a test.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// await waits until a condition holds. If it never does, the test fails with the message not.
func await(t *testing.T, not string, holds func() bool) {
	t.Helper()
	awaitEvery(t, 20*time.Millisecond, not, holds)
}

// awaitEvery is await with another pause between two checks.
func awaitEvery(t *testing.T, pause time.Duration, not string, holds func() bool) {
	t.Helper()
	for ctx := within(t, patience); !holds(); time.Sleep(pause) {
		if ctx.Err() != nil {
			t.Fatal(not)
		}
	}
}

// freeAddress returns a free address of loopback, reserved for this process.
func freeAddress(t *testing.T) string {
	t.Helper()
	taken, err := ports.Take(1)
	must(t, err)
	return fmt.Sprintf("127.0.0.1:%d", taken[0])
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	data, err := os.ReadFile(file)
	must(t, err)
	return data
}

func write(t *testing.T, file string, data []byte) {
	t.Helper()
	must(t, os.WriteFile(file, data, 0o600))
}

func remove(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		must(t, os.RemoveAll(name))
	}
}

// flip changes one bit of a file.
func flip(t *testing.T, file string, at int64) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	must(t, err)
	b[0] ^= 0x10
	_, err = f.WriteAt(b, at)
	must(t, err)
}
