//go:build long

package api

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestConcurrencyPackageExcludes runs etcd's own lock library on coordd.
func TestConcurrencyPackageExcludes(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	var inside atomic.Int64
	var g errgroup.Group
	for range 4 {
		client := harness.NewClient(t, c.Endpoints()...)
		g.Go(func() error {
			session, err := concurrency.NewSession(client)
			if err != nil {
				return err
			}
			defer session.Close()
			mutex := concurrency.NewMutex(session, "lock")
			for range 50 {
				if err := mutex.Lock(t.Context()); err != nil {
					return err
				}
				if n := inside.Add(1); n != 1 {
					t.Errorf("%d clients hold the lock at the same time", n)
				}
				inside.Add(-1)
				if err := mutex.Unlock(t.Context()); err != nil {
					return err
				}
			}
			return nil
		})
	}
	testenv.Must(t, g.Wait())
}

func TestEtcdctlWorksUnmodified(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	for _, step := range []struct{ args, want string }{
		{"put k v", "OK\n"},
		{"get k", "k\nv\n"},
		{"del k", "1\n"},
		{"get k", ""},
		{"lease list", "found 0 leases\n"},
		{"lock l echo in", "in\n"},
		{"endpoint health", "is healthy"},
		{"member list", "started"},
		{"endpoint status", "3.7"},
		{"compaction 2", "compacted revision 2\n"},
	} {
		out := harness.MustRun(t, harness.Etcdctl, append([]string{"--endpoints", url}, strings.Fields(step.args)...)...)
		if !strings.Contains(out, step.want) || step.want == "" && strings.TrimSpace(out) != "" {
			t.Errorf("etcdctl %s printed %q, want %q", step.args, out, step.want)
		}
	}
}

// TestVersionFlag checks the output that scripts for etcd parse.
func TestVersionFlag(t *testing.T) {
	t.Parallel()
	if out := harness.MustRun(t, harness.Coordd, "--version"); !strings.Contains(out, "etcd Version: 3.7.") {
		t.Errorf("coordd --version: %q", out)
	}
}

// TestEtcdctlLockAndElectHandOver lets a second etcdctl wait for the lock or leadership of the first one. It
// interrupts a process only after that has printed its key: before, etcdctl leaves the key until its lease expires.
func TestEtcdctlLockAndElectHandOver(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	client := harness.NewClient(t, c.Endpoints()...)
	for _, args := range [][]string{{"lock", "held"}, {"elect", "held", "candidate"}} {
		t.Run(args[0], func(t *testing.T) {
			prefix := args[1] + "/"
			var holders [2]*exec.Cmd
			var says [2]*bufio.Reader
			for n := range holders {
				holders[n] = harness.Command(t, harness.Etcdctl, append(args, "--endpoints", c.Members[0].ClientURL)...)
				out, err := holders[n].StdoutPipe()
				testenv.Must(t, err)
				says[n] = bufio.NewReader(out)
				testenv.Must(t, holders[n].Start())
				harness.AwaitKeys(t, client, prefix, n+1)
			}
			for n, holder := range holders {
				if key, err := says[n].ReadString('\n'); err != nil || !strings.HasPrefix(key, prefix) {
					t.Fatalf("holder %d printed %q, %v; want its key", n+1, key, err)
				}
				holder.Process.Signal(os.Interrupt)
				if err := holder.Wait(); err != nil {
					t.Logf("holder %d ended: %v", n+1, err)
				}
				harness.AwaitKeys(t, client, prefix, len(holders)-1-n)
			}
		})
	}
}
