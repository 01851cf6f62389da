package agent

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/store/pacing"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/notify"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	crowdGroup = "web"
	crowdZones = 3                // each has one canary and one slot
	downtime   = 50 * time.Second // with health.stable_for, a reboot takes a minute
)

// crowd is a group of simulated machines. Each runs what locksmithd runs: the agent, the monitor and the notifier, with their
// default timers and a connection of their own.
type crowd struct {
	testing.TB
	configure func(machine int) clientv3.Config // -1: an operator
	webhook   string
	progress  io.Writer // nil: the crowd is silent
	// reportTime is what a report takes in simulated time. Without it, 'rollout wait' would never rest, and use most of the CPU time.
	reportTime time.Duration

	operator   *clientv3.Client // its requests are not counted
	group      *slots.Group
	machines   []*crowdMachine
	console    meter // of a browser, if one is open
	bottleneck bottleneck
	watches    sync.Map // that the machines have open: a *string with the key of each
	running    sync.WaitGroup
}

type crowdMachine struct {
	meter
	index   int
	state   atomic.Value // slots.AgentState
	reboots atomic.Int64
}

// startWebhook returns the URL of a webhook that accepts everything. Call it outside of a bubble.
func startWebhook(tb testing.TB) string {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	tb.Cleanup(server.Close)
	return server.URL
}

// start boots n machines over whole minutes, so that their timers are spread evenly. It waits until all are idle.
func (c *crowd) start(n int) {
	c.tell("booting %d machines", n)
	c.operator = c.connectOperator(&meter{})
	c.group, _ = slots.NewGroup(c.operator, slots.DefaultPrefix, crowdGroup) // the name is valid
	c.setPolicy(func(p *slots.Policy) { *p = slots.Policy{Max: new(crowdZones), PerZone: 1, CountMissing: true} })
	roster, err := quorum.ReadRoster(c.Context(), c.operator, c.group.Fleet)
	testenv.Must(c, err)
	_, err = roster.DeclareExternal(c.Context(), roster.Unclaimed())
	testenv.Must(c, err)

	const bootsPerMinute = 2000
	dir, began, bootTime := memoryDir(c), time.Now(), time.Duration(1+n/bootsPerMinute)*time.Minute
	c.Cleanup(c.running.Wait) // the context ends before that
	for i := range n {
		m := &crowdMachine{index: i}
		c.machines = append(c.machines, m)
		stateDir, err := os.MkdirTemp(dir, "")
		testenv.Must(c, err)
		c.running.Go(func() { c.run(m, statedir.Dir(stateDir)) })
		retry.Sleep(c.Context(), time.Until(began.Add(bootTime*time.Duration(i+1)/time.Duration(n))))
		if i%16 == 0 {
			awaitCPU(50 * time.Millisecond)
		}
	}
	c.await("reported", func() bool {
		statuses, err := c.operator.Get(c.Context(), slots.DefaultPrefix+"/agents/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err == nil && statuses.Count == int64(n) && c.count(Idle) == n
	})
}

// awaitCPU returns when the work of this process waits for less than maxDelay. Real machines have CPUs of their own. Thousands
// that connect from one process would wait for each other until all their requests time out.
func awaitCPU(maxDelay time.Duration) {
	const pause = 20 * time.Millisecond
	for {
		began := time.Now()
		time.Sleep(pause)
		runtime.Gosched() // behind all goroutines that wait
		if time.Since(began) < pause+maxDelay {
			return
		}
	}
}

func memoryDir(tb testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "agent-test-")
	testenv.Must(tb, err)
	tb.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (c *crowd) connect(machine int, m *meter) (*clientv3.Client, error) {
	config := c.configure(machine)
	config.DialOptions = append(slices.Clip(config.DialOptions), grpc.WithStatsHandler(m))
	if machine >= 0 {
		pacing.Configure(&config)
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(c.bottleneck.intercept))
	}
	return connection.New(config)
}

func (c *crowd) connectOperator(m *meter) *clientv3.Client {
	client, err := c.connect(-1, m)
	testenv.Must(c, err)
	c.Cleanup(func() { client.Close() })
	return client
}

func (c *crowd) setPolicy(change func(*slots.Policy)) {
	_, _, err := c.group.ChangePolicy(c.Context(), change)
	testenv.Must(c, err)
}

// run runs one machine through its boots.
func (c *crowd) run(m *crowdMachine, dir statedir.Dir) {
	for boot := 1000 * m.index; ; {
		if client, err := c.connect(m.index, &m.meter); err == nil { // otherwise systemd starts the agent again
			client.Watcher = listingWatcher{client.Watcher, &c.watches}
			c.runDaemon(m, client, &simulated{running: oldRelease, boot: boot}, dir)
			client.Close()
			boot++
			m.reboots.Add(1)
		} else if storeerr.IsAccess(err) {
			c.Errorf("machine %d cannot log in: %v", m.index, err)
			return
		}
		if !retry.Sleep(c.Context(), downtime) {
			return
		}
	}
}

type listingWatcher struct {
	clientv3.Watcher
	open *sync.Map
}

func (w listingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	w.open.Store(&key, true)
	context.AfterFunc(ctx, func() { w.open.Delete(&key) })
	return w.Watcher.Watch(ctx, key, opts...)
}

func recordOf(machine int) slots.Request {
	return slots.Request{
		ID: fmt.Sprintf("%08x%024d", uint32(machine)*2654435761, machine), Hostname: fmt.Sprintf("web-%04d", machine),
		Zone: fmt.Sprint("zone-", machine%crowdZones), Stage: min(1, machine/crowdZones),
	}
}

// runDaemon returns when the machine goes down.
func (c *crowd) runDaemon(m *crowdMachine, client *clientv3.Client, machine *simulated, dir statedir.Dir) {
	self := recordOf(m.index)
	var settings config.Config
	settings.Defaults()
	settings.Rollouts = config.Rollouts{Reboot: true, WithoutUsers: client.Username == ""}
	settings.Notify.Format, settings.Notify.URL = config.FormatJSON, config.Secret(c.webhook)
	log := slog.New(slog.DiscardHandler)
	group, _ := slots.NewGroup(client, slots.DefaultPrefix, crowdGroup) // the name is valid
	schedule, _ := window.New(window.Config{}, "", time.UTC)            // always open

	var beside sync.WaitGroup
	defer beside.Wait()
	ctx, cancel := context.WithCancel(c.Context())
	defer cancel()
	beside.Go(func() {
		group.Monitor(ctx, self.Hostname, report.NewReader(client, slots.DefaultPrefix).MonitorDuties(log), log)
	})
	beside.Go(func() {
		notify.New(notify.Config{
			Settings: &settings.Notify, Client: client, Prefix: slots.DefaultPrefix, Group: crowdGroup, Name: self.Hostname, Log: log, IsCutOff: group.IsCutOff,
		}).Run(ctx)
	})
	New(Config{
		Setup: setup.Setup{
			Settings: &settings, Group: group, Rollouts: rollout.NewStore(client, slots.DefaultPrefix), Schedule: schedule, Self: self, StateDir: dir, Log: log,
			Machine: guarded{machine, &quorum.Guard{Store: client, Prefix: slots.DefaultPrefix, Machine: self, IsRemote: true}},
		},
		Metrics: NewMetrics(prometheus.NewRegistry(), schedule), ChecksGroupName: true,
		OnStatus: func(s slots.Status, _ time.Duration) { m.state.Store(s.State) },
	}).Run(ctx)
}

// guarded is a simulated machine that asks the store about its members, as a real one does. Its guard takes it for a remote
// machine: otherwise it would find the members on this one.
type guarded struct {
	*simulated
	guard *quorum.Guard
}

func (m guarded) Member(ctx context.Context) (string, error) { return m.guard.Member(ctx) }

func (m guarded) Quorum(ctx context.Context) reason.List { return m.guard.Check(ctx) }

// tell shows the progress of a benchmark. Its log would appear only at its end.
func (c *crowd) tell(format string, args ...any) {
	if c.progress != nil {
		fmt.Fprintln(c.progress, time.Now().Format(time.TimeOnly), c.Name()+":", fmt.Sprintf(format, args...))
	}
}

// await polls until done is true.
func (c *crowd) await(what string, done func() bool) {
	c.Helper()
	told := time.Now()
	for end := told.Add(20 * time.Minute); !done(); time.Sleep(time.Second) {
		if time.Since(told) >= time.Minute {
			told = time.Now()
			c.tell("waiting until the machines have %s: %d are idle, and %d queued", what, c.count(Idle), c.count(Queued))
		}
		if time.Now().After(end) || c.Failed() {
			c.Fatalf("the machines have not %s: %d are idle, and %d queued", what, c.count(Idle), c.count(Queued))
		}
	}
}

func (c *crowd) count(state State) (n int) {
	for _, m := range c.machines {
		if m.state.Load() == states[state].name {
			n++
		}
	}
	return n
}

func (c *crowd) reboots() (n int) {
	for _, m := range c.machines {
		n += int(m.reboots.Load())
	}
	return n
}

// startRollout asks all machines to reboot.
func (c *crowd) startRollout() *rollout.Rollout {
	actions := operator.Actions{Reports: report.NewReader(c.operator, slots.DefaultPrefix)}
	started, err := actions.StartRollout(c.Context(), rollout.Request{Group: crowdGroup, Reason: "a new kernel"})
	testenv.Must(c, err)
	return &started.Rollout
}

// awaitQueue returns when the canaries are done, and all other machines have joined the queue.
func (c *crowd) awaitQueue() {
	c.await("queued", func() bool { return c.count(Queued)+c.reboots() >= len(c.machines) })
}

// follow runs 'locksmithctl rollout wait' until the test ends.
func (c *crowd) follow(r *rollout.Rollout, m *meter) {
	client := c.connectOperator(m)
	c.running.Go(func() {
		live := report.NewReader(client, slots.DefaultPrefix).Live()
		defer live.Stop()
		_, err := report.Wait(c.Context(), func() (*report.Report, error) {
			retry.Sleep(c.Context(), c.reportTime)
			return live.Read(c.Context(), r)
		})
		if err != nil && c.Context().Err() == nil {
			c.Errorf("the wait has ended: %v", err)
		}
	})
}
