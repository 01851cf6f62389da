//go:build long

package operations

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestTimerSlack(t *testing.T) {
	testenv.NeedRoot(t) // to read the slack of another process
	for name, row := range map[string]struct {
		inherited uintptr
		want      string
	}{
		"by default":          {50_000, "2000000"},
		"set by the operator": {10_000, "10000"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withSlack := func(start func() error) error {
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				testenv.Must(t, unix.Prctl(unix.PR_SET_TIMERSLACK, row.inherited, 0, 0, 0))
				defer func() { testenv.Must(t, unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0)) }() // the thread's default
				return start()
			}
			c := harness.StartSpec(t, cluster.Spec{Size: 1, Host: func(string) (cluster.Host, error) { return cluster.Host{Do: withSlack}, nil }})

			threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", c.Members[0].PID()))
			testenv.Must(t, err)
			for _, thread := range threads {
				if got := strings.TrimSpace(string(harness.ReadFile(t, "/proc/"+thread.Name()+"/timerslack_ns"))); got != row.want {
					t.Errorf("thread %s has a timer slack of %s ns, want %s", thread.Name(), got, row.want)
				}
			}
		})
	}
}
