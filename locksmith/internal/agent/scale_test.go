package agent

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/config"
	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/presence"
	"github.com/coordd/coordd/locksmith/internal/report"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
)

var scaleStore = flag.String("scale-store", "../../../bin/coordd", "the program that BenchmarkRollout runs as the store: coordd or etcd")

const (
	scaleConnections = 50
	scaleCanaries    = 5
	scaleZones       = 3
	scaleGrants      = 100 // that are measured
)

// traffic counts the messages between clients and the store, except renewals of leases.
type traffic struct{ requests, bytes atomic.Int64 }

func (*traffic) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*traffic) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*traffic) HandleConn(context.Context, stats.ConnStats)                       {}
func (c *traffic) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch s := s.(type) {
	case *stats.OutPayload:
		if _, isRenewal := s.Payload.(*pb.LeaseKeepAliveRequest); !isRenewal {
			c.requests.Add(1)
			c.bytes.Add(int64(s.Length))
		}
	case *stats.InPayload:
		if _, isRenewal := s.Payload.(*pb.LeaseKeepAliveResponse); !isRenewal {
			c.bytes.Add(int64(s.Length))
		}
	}
}

// crowd is a group of agents on simulated machines that reboot at once.
type crowd struct {
	tb      testing.TB
	ctx     context.Context
	prefix  string
	traffic traffic
	clients []*clientv3.Client
	group   *slots.Group
	pid     int // of the store; 0: it is this process
	reboots atomic.Int64
	running sync.WaitGroup

	// If frozen is set, the clock of the agents stands still. So they do not poll, and take a step only for a change in the store.
	frozen  time.Time
	signals []chan struct{} // by machine: it reads its rollouts
	permits chan struct{}   // bounds the steps in progress: all agents share this machine's CPUs
}

func newCrowd(tb testing.TB, endpoint string, connections int) *crowd {
	c := &crowd{tb: tb, ctx: tb.Context(), prefix: "test/" + tb.Name(), permits: make(chan struct{}, scaleConnections)}
	for range connections {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithStatsHandler(&c.traffic)}})
		testenv.Must(c.tb, err)
		tb.Cleanup(func() { client.Close() })
		c.clients = append(c.clients, client)
	}
	c.group = c.groupOf(0)
	return c
}

func (c *crowd) groupOf(i int) *slots.Group {
	g, _ := slots.NewGroup(c.clients[i%len(c.clients)], c.prefix, "web") // the name is valid
	return g
}

func memoryDir(tb testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "agent-test-")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// await polls until done is true.
func (c *crowd) await(what string, done func() bool) {
	c.tb.Helper()
	for end := time.Now().Add(10 * time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			c.tb.Fatal("the agents have not " + what)
		}
	}
}

// run runs the agents of one machine, one for each boot.
func (c *crowd) run(i int, settings *config.Config, stateDir string, queued *atomic.Int64) {
	schedule, _ := window.New(window.Config{}, "", time.UTC) // always open
	m, metrics := &simulated{running: oldRelease, boot: 1000 * i}, NewMetrics(prometheus.NewRegistry(), schedule)
	self := slots.Record{ID: fmt.Sprintf("%08x%024d", uint32(i)*2654435761, i), Hostname: fmt.Sprintf("web-%d", i), Zone: fmt.Sprint("zone-", i%scaleZones)}
	self.Stage = min(1, i/scaleCanaries)
	isCounted := self.Stage == 0
	for ; c.ctx.Err() == nil; m.boot++ {
		a := New(Config{
			Setup: setup.Setup{
				Settings: settings, Group: c.groupOf(i), Rollouts: rollout.NewStore(c.clients[i%len(c.clients)], c.prefix), Machine: m, Schedule: schedule,
				Self: self, StateDir: host.StateDir(stateDir), Log: slog.New(slog.DiscardHandler),
			},
			Metrics: metrics,
			OnStatus: func(s slots.Status, _ time.Duration) {
				if !isCounted && s.State == Queued.String() && len(s.Blocked) > 0 {
					isCounted = true
					queued.Add(1)
				}
			},
		})
		if c.frozen.IsZero() {
			a.Run(c.ctx)
		} else {
			c.runFrozen(a, c.signals[i])
		}
		c.reboots.Add(1)
	}
}

// runFrozen is Run without its timers.
func (c *crowd) runFrozen(a *Agent, signal <-chan struct{}) {
	defer a.end()
	defer a.presence.Waiter.Unwatch()
	for a.State() != Gone && c.ctx.Err() == nil {
		c.permits <- struct{}{}
		idle, err := a.Step(c.ctx, c.frozen)
		err = errors.Join(err, a.report(c.ctx, c.frozen))
		<-c.permits
		a.notifyStatus(idle)
		var changed <-chan error
		if a.State() == Queued {
			changed = a.presence.Waiter.Watch(c.ctx)
		} else {
			a.presence.Waiter.Unwatch()
		}
		if idle == 0 || err != nil {
			continue
		}
		select {
		case <-changed:
		case <-signal:
			a.follower.Expire()
		case <-c.ctx.Done():
		}
	}
}

func (c *crowd) awaitPending(r *rollout.Rollout, n int) {
	c.await("reported their return", func() bool {
		r, err := rollout.NewStore(c.clients[0], c.prefix).Find(c.ctx, r.ID)
		return err == nil && r.Pending == n
	})
}

func signalAll(signals []chan struct{}) {
	for _, signal := range signals {
		signal <- struct{}{}
	}
}

// start starts a rollout for n machines. It returns when the canaries are done, and all others wait in the queue for the soak time.
func (c *crowd) start(n int, policy slots.Policy) *rollout.Rollout {
	dir := memoryDir(c.tb)
	c.tb.Cleanup(c.running.Wait) // the context ends before that
	_, _, err := c.group.ChangePolicy(c.ctx, func(p *slots.Policy) { *p = policy; p.SoakSeconds = int64(time.Hour / time.Second) })
	testenv.Must(c.tb, err)
	settings := &config.Config{Poll: 5 * time.Second, Rollouts: config.Rollouts{Reboot: true, WithoutUsers: true}}
	var queued atomic.Int64
	began := time.Now()
	for range n {
		c.signals = append(c.signals, make(chan struct{}, 1))
	}
	for i := range n {
		testenv.Must(c.tb, os.Mkdir(filepath.Join(dir, fmt.Sprint(i)), 0o700))
		c.running.Go(func() { c.run(i, settings, filepath.Join(dir, fmt.Sprint(i)), &queued) })
	}
	c.await("reported", func() bool {
		resp, err := c.clients[0].Get(c.ctx, c.prefix+"/agents/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err == nil && resp.Count == int64(n)
	})
	fleet, err := c.group.Snapshot(c.ctx)
	testenv.Must(c.tb, err)
	v, err := rollout.NewStore(c.clients[0], c.prefix).Start(c.ctx, rollout.Request{Group: "web", Reason: "a new kernel"}, fleet, time.Now())
	testenv.Must(c.tb, err)
	signalAll(c.signals[:scaleCanaries])
	c.awaitPending(&v.Rollout, n-scaleCanaries)
	signalAll(c.signals[scaleCanaries:])
	c.await("queued", func() bool { return queued.Load() == int64(n-scaleCanaries) })
	c.tb.Logf("%d agents are queued after %v", n, time.Since(began).Round(time.Second))
	return &v.Rollout
}

// cost is what the store has done, and in which time.
type cost struct{ requests, bytes, cpuMillis, seconds float64 }

func (c *crowd) measure(do func()) cost {
	requests, bytes, cpu, began := c.traffic.requests.Load(), c.traffic.bytes.Load(), c.cpuMillis(), time.Now()
	do()
	return cost{float64(c.traffic.requests.Load() - requests), float64(c.traffic.bytes.Load() - bytes), c.cpuMillis() - cpu, time.Since(began).Seconds()}
}

// cpuMillis returns the CPU time of the store's process.
func (c *crowd) cpuMillis() (sum float64) {
	if c.pid == 0 {
		return 0
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.pid))
	testenv.Must(c.tb, err)
	const userField, millisPerTick = 13, 10
	for _, field := range strings.Fields(string(stat))[userField : userField+2] {
		ticks, err := strconv.ParseFloat(field, 64)
		testenv.Must(c.tb, err)
		sum += ticks * millisPerTick
	}
	return sum
}

// grant ends the soak time, and waits for n more reboots.
func (c *crowd) grant(n int64) {
	end := c.reboots.Load() + n
	_, _, err := c.group.ChangePolicy(c.ctx, func(p *slots.Policy) { p.SoakSeconds = 0 })
	testenv.Must(c.tb, err)
	c.await("rebooted", func() bool { return c.reboots.Load() >= end })
}

// TestCrowd has more agents than watch the group. Each reboots once.
func TestCrowd(t *testing.T) {
	t.Parallel()
	const n = 30
	for name, frozen := range map[string]time.Time{"as in locksmithd": {}, "without polls": time.Now()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCrowd(t, store, 2)
			c.frozen = frozen
			r := c.start(n, slots.Policy{Max: new(scaleZones), PerZone: 1, CountMissing: true})
			c.grant(n - scaleCanaries)
			c.awaitPending(r, 0)
			if got := c.reboots.Load(); got != n {
				t.Errorf("%d machines have rebooted %d times", n, got)
			}
		})
	}
}

// BenchmarkRollout measures what a whole reboot costs the store while all other agents of a group wait: grant, return and release.
// It leaves out what each agent costs whether or not anybody reboots: its polls, and the renewals of its lease. The CPU time of
// those is measured first, and subtracted. Build the store before.
func BenchmarkRollout(b *testing.B) {
	for _, n := range []int{500, 5000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			store, err := cluster.Start(b.Context(), cluster.Spec{Program: *scaleStore, Size: 1, Dir: memoryDir(b), Plain: true})
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(store.Kill)
			c := newCrowd(b, store.Members[0].ClientURL, scaleConnections)
			c.pid, c.frozen = store.Members[0].PID(), time.Now()
			r := c.start(n, slots.Policy{Max: new(scaleZones), PerZone: 1, CountMissing: true})
			idle := c.measure(func() { time.Sleep(presence.SessionTTLSeconds * time.Second / 3) })
			status := c.measure(func() {
				_, err := report.NewReader(c.clients[0], c.prefix).Read(c.ctx, r)
				testenv.Must(c.tb, err)
			})
			all := c.measure(func() { c.grant(scaleGrants) })
			b.ReportMetric(all.requests/scaleGrants, "requests/grant")
			b.ReportMetric(all.bytes/1000/scaleGrants, "kB/grant")
			b.ReportMetric((all.cpuMillis-idle.cpuMillis*all.seconds/idle.seconds)/scaleGrants, "cpu-ms/grant")
			b.ReportMetric(idle.cpuMillis/idle.seconds, "idle-cpu-ms/s")
			b.ReportMetric(scaleGrants/all.seconds, "grants/s")
			b.ReportMetric(status.seconds, "s/status")
			b.ReportMetric(0, "ns/op")
		})
	}
}
