//go:build long

package disks_test

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of random tests")
	seeds     = flag.Uint64("seeds", 1, "number of seeds")
	rounds    = flag.Int("rounds", 3, "power cuts per seed")
)

func TestMain(m *testing.M) {
	flag.Parse()
	http.DefaultTransport.(*http.Transport).TLSClientConfig = cluster.TLS()
	os.Exit(disks.Isolated(m.Run))
}

// need skips a test if this machine cannot run it. In CI, the test fails instead.
func need(t *testing.T) {
	t.Helper()
	err := disks.Lacking()
	for _, name := range []string{"coordd", "forgetfs"} {
		if err == nil {
			_, err = os.Stat(program(t, name))
		}
	}
	if err != nil {
		testenv.Skip(t, "%v (programs are built by: make build disks)", err)
	}
}

func program(t testing.TB, name string) string {
	t.Helper()
	abs, err := filepath.Abs(filepath.Join("..", "..", "bin", name))
	if err != nil {
		t.Fatal(err)
	}
	return abs
}

func lossy(t testing.TB, path string) *disks.Lossy {
	t.Helper()
	d, err := disks.NewLossy(program(t, "forgetfs"), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closed(t, d) })
	return d
}

func ext4(t testing.TB, path string, mebibytes int) *disks.Ext4 {
	t.Helper()
	d, err := disks.NewExt4(path, mebibytes)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closed(t, d) })
	return d
}

func closed(t testing.TB, d disks.Disk) {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

// fixture is a cluster whose data directories are separate disks.
type fixture[D disks.Disk] struct {
	*cluster.Cluster
	disks []D
}

// lossyFixture starts a cluster on forgetful disks.
func lossyFixture(t testing.TB, size int, flags ...string) fixture[*disks.Lossy] {
	t.Helper()
	return startFixture(t, size, lossy, program(t, "coordd"), flags...)
}

func ext4Fixture(t testing.TB, size int, flags ...string) fixture[*disks.Ext4] {
	t.Helper()
	return startFixture(t, size, func(t testing.TB, path string) *disks.Ext4 { return ext4(t, path, 400) }, program(t, "coordd"), flags...)
}

func startFixture[D disks.Disk](t testing.TB, size int, newDisk func(testing.TB, string) D, server string, flags ...string) fixture[D] {
	t.Helper()
	r := planFixture(t, size, newDisk, server, flags...)
	for _, m := range r.Members {
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
	}
	r.await(t, r.Members...)
	return r
}

func planFixture[D disks.Disk](t testing.TB, size int, newDisk func(testing.TB, string) D, server string, flags ...string) fixture[D] {
	t.Helper()
	c, err := cluster.Plan(cluster.Spec{Program: server, Size: size, Dir: t.TempDir(), Flags: flags, Plain: true}) // a login needs a disk that works
	if err != nil {
		t.Fatal(err)
	}
	r := fixture[D]{Cluster: c}
	for _, m := range c.Members {
		r.disks = append(r.disks, newDisk(t, m.DataDir))
	}
	t.Cleanup(func() {
		for _, d := range r.disks {
			if d, ok := any(d).(*disks.Lossy); ok {
				clearFaults(t, d) // a process that hangs cannot be killed
			}
		}
		c.Kill()
		for _, m := range c.Members {
			if log, err := os.ReadFile(m.LogFile); t.Failed() {
				t.Logf("log of %s (%v):\n%s", m.Name, err, log[max(0, len(log)-3000):])
			}
		}
	})
	return r
}

// await waits until members are ready.
func (r fixture[D]) await(t testing.TB, members ...*cluster.Member) {
	t.Helper()
	for _, m := range members {
		if err := m.AwaitReady(harness.WithTimeout(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
}

// cut cuts the power of some members at once and kills them.
func (r fixture[D]) cut(t testing.TB, which []int, cut func(i int, d D) error) {
	t.Helper()
	var all sync.WaitGroup
	for _, i := range which {
		all.Go(func() {
			if err := cut(i, r.disks[i]); err != nil {
				t.Error(err)
			}
			r.Members[i].Kill()
		})
	}
	all.Wait()
}

// restart restores the power and starts members.
func (r fixture[D]) restart(t testing.TB, which []int) {
	t.Helper()
	for _, i := range which {
		if err := r.disks[i].Restore(); err != nil {
			t.Fatal(err)
		}
	}
	r.start(t, which...)
}

// start starts members and waits until they are ready.
func (r fixture[D]) start(t testing.TB, which ...int) {
	t.Helper()
	for _, i := range which {
		if err := r.Members[i].Start(); err != nil {
			t.Fatal(err)
		}
	}
	for _, i := range which {
		r.await(t, r.Members[i])
	}
}

// awaitExit waits until a member has ended by itself, and returns its error message.
func awaitExit(t testing.TB, m *cluster.Member) (lastLine string) {
	t.Helper()
	select {
	case <-m.Exited():
	case <-harness.WithTimeout(t, time.Minute).Done():
		t.Fatalf("%s still runs, want its exit", m.Name)
	}
	if m.ExitCode() == 0 {
		t.Errorf("%s ended with exit code 0, want an error", m.Name)
	}
	log, err := os.ReadFile(m.LogFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		if strings.HasPrefix(line, "Error:") {
			lastLine = ""
		}
		lastLine += line
	}
	if !strings.HasPrefix(lastLine, "Error:") {
		t.Fatalf("%s ended without an error in its log", m.Name)
	}
	return lastLine
}

func newClient(t testing.TB, endpoints ...string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(cluster.Config(endpoints...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// poll calls ok until it returns true. After a minute, it fails the test and says what it waited for.
func poll(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for ctx := harness.WithTimeout(t, time.Minute); !ok(); {
		select {
		case <-ctx.Done():
			t.Fatalf("timeout while waiting for %s", what)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// bySeed runs a test with each seed.
func bySeed(t *testing.T, play func(t *testing.T, seed uint64)) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("repeat: go test -tags long ./e2e/disks -run '%s' -seed %d -rounds %d", strings.Split(t.Name(), "/seed")[0], seed, *rounds)
				}
			})
			play(t, seed)
		})
	}
}
