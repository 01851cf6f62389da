package agent

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/admin"
)

// simulated is a simulated machine. It calls did, if that is set, after each call that
// has an effect.
type simulated struct {
	awaitedJobs string

	boot        int
	member      string // of the store
	wanted      []string
	made        time.Time // when the reboot was requested; zero: unknown
	uptime      time.Duration
	uptimeErr   error
	wantErr     error
	blocks      reason.List
	sessions    []bus.Session
	sick        string // why the health checks fail
	before      error
	after       error
	refuse      error // returned by Reboot
	down        bool  // a shutdown is in progress
	running     machine.Release
	target      machine.Release // of the requests
	placeholder bool            // logind has one
	logindErr   error           // of the calls about the placeholder
	scheduled   string          // the note about a shutdown that another program has scheduled
	shutdownAt  time.Time       // of such a shutdown
	answer      string          // of the sentinel command; it outlasts a boot

	update   simulatedUpdate
	silenced bool

	onWanted  func() // called by Wanted
	onBlocks  func() // called by Blocks
	did       func(call string)
	calls     []string          // with an effect
	variables map[string]string // of the last hooks
	reboots   int               // calls of Reboot

	updateWarnings reason.List
}

func (m *simulated) do(call string) {
	m.calls = append(m.calls, call)
	if m.did != nil {
		m.did(call)
	}
}

func (m *simulated) bootID() string                                { return fmt.Sprintf("boot-%d", m.boot) }
func (m *simulated) BootID(context.Context) (string, error)        { return m.bootID(), nil }
func (m *simulated) Uptime(context.Context) (time.Duration, error) { return m.uptime, m.uptimeErr }
func (m *simulated) Member(context.Context) (string, error)        { return m.member, nil }
func (m *simulated) Quorum(context.Context) reason.List            { return nil }

func (m *simulated) Blocks(context.Context, []rules.Rule) reason.List {
	if m.onBlocks != nil {
		m.onBlocks()
	}
	return m.blocks
}
func (m *simulated) Wanted(context.Context) (requests []triggers.Request, err error) {
	if m.onWanted != nil {
		m.onWanted()
	}
	for _, why := range m.wanted {
		requests = append(requests, triggers.Request{Why: why, Made: m.made, For: m.target})
	}
	if m.answer != "" {
		requests = append(requests, triggers.Request{Why: m.answer, EndsWithReboot: true})
	}
	return requests, m.wantErr
}
func (m *simulated) ScheduledShutdown(context.Context) (time.Time, error) {
	return m.shutdownAt, m.logindErr
}
func (m *simulated) OtherShutdown(context.Context) (string, error) { return m.scheduled, nil }
func (m *simulated) GoingDown(context.Context) (bool, error)       { return m.down, nil }
func (m *simulated) AwaitedJobs(context.Context) string            { return m.awaitedJobs }
func (m *simulated) UpdateWarnings(context.Context, string) reason.List {
	return m.updateWarnings
}
func (m *simulated) Sessions(context.Context) ([]bus.Session, error) {
	return m.sessions, nil
}
func (m *simulated) Warn(_ context.Context, why string, at time.Time) error {
	m.do("warn " + at.Format(time.TimeOnly) + " " + why)
	return nil
}
func (m *simulated) Unwarn(context.Context, time.Time) error { m.do("unwarn"); return nil }
func (m *simulated) Hooks(_ context.Context, side string, variables map[string]string, proceed func() error) error {
	if m.variables = variables; side == "before" {
		if err := proceed(); err != nil {
			return err
		}
		m.do(side)
		return m.before
	}
	m.do(side + " rebooted=" + variables["REBOOTED"])
	return m.after
}
func (m *simulated) Running(context.Context) machine.Release {
	running := m.running
	running.Distribution = cmp.Or(running.Distribution, "debian") // every real machine reports one
	return running
}
func (m *simulated) SetPlaceholder(context.Context) error {
	m.placeholder = m.logindErr == nil
	return m.logindErr
}
func (m *simulated) HasPlaceholder(context.Context) (bool, error) { return m.placeholder, m.logindErr }
func (m *simulated) RemovePlaceholder(context.Context) error {
	m.placeholder = false
	return m.logindErr
}
func (m *simulated) Health(context.Context) (string, error) {
	if m.sick == oneOfTwoChecks {
		return "", health.WithVerdict(errors.New(m.sick), health.Suspect+1)
	}
	if m.sick == silentBus {
		return "", errors.New(m.sick)
	}
	if m.sick != "" {
		return "", health.AsOutage(errors.New("check: " + m.sick))
	}
	return "", nil
}
func (m *simulated) Silence(context.Context, slots.Request, string) error {
	m.silenced = true
	return nil
}
func (m *simulated) Unsilence(context.Context, slots.Request, bool) error {
	m.silenced = false
	return nil
}
func (m *simulated) Reboot(context.Context) error {
	m.reboots++
	m.do("reboot")
	return m.refuse
}

var noon = time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC)

// world is one machine, its group and the clock.
type world struct {
	*testing.T
	client   *clientv3.Client
	group    *slots.Group // nil: none
	machine  *simulated
	windows  window.Config
	health   config.Health
	users    config.Users
	hooks    config.Hooks // the machine records its hooks with or without them
	state    string       // directory, as in Config
	id       string       // "": m1
	stage    int
	hostname string // "": one
	reason   string // for operators, as in Config
	now      time.Time
	agent    *Agent

	rollouts *rollout.Store // nil: none
	allowed  config.Rollouts
	units    *simulatedUnits

	candidates handover.Candidates
	ephemeral  bool
}

// restart replaces the agent with a new one, as after a boot or a restart of the agent.
func (w *world) restart() {
	w.Helper()
	w.kill()
	schedule, err := window.New(w.windows, "m1", time.UTC)
	if err != nil {
		w.Fatal(err)
	}
	settings := &config.Config{
		Health: w.health, Blockers: config.Blockers{Users: w.users}, Poll: time.Second, Reboot: config.Reboot{BackOff: time.Minute, Reason: w.reason},
		Rollouts: w.allowed, Hooks: w.hooks, Machine: config.Machine{Ephemeral: w.ephemeral},
	}
	var units participant.Units
	if w.units != nil {
		units = w.units
	}
	w.agent = New(Config{Units: units, Metrics: NewMetrics(prometheus.NewRegistry(), schedule), Setup: setup.Setup{
		Settings: settings, Group: w.group, Machine: w.machine, Schedule: schedule, Rollouts: w.rollouts, Candidates: w.candidates,
		Self: slots.Request{ID: cmp.Or(w.id, "m1"), Stage: w.stage, Hostname: cmp.Or(w.hostname, "one"), Zone: "rack-1"},
		Log:  slog.New(slog.DiscardHandler), StateDir: statedir.Dir(w.state),
	}})
}

// kill ends the agent like a crash: the agent does not tell the store.
func (w *world) kill() {
	if w.agent != nil {
		w.agent.stopPolls()
		w.agent.presence.Waiter.Detach()
	}
}

// boot reboots the machine, which gets a new agent.
func (w *world) boot() {
	w.Helper()
	w.machine.boot++
	w.machine.wanted, w.machine.placeholder, w.machine.shutdownAt = nil, false, time.Time{}
	w.machine.update.interrupt()
	w.restart()
}

// steps checks the states that the next steps lead to.
func (w *world) steps(want ...State) {
	w.Helper()
	for _, s := range want {
		was := w.agent.State()
		if _, err := w.agent.Step(w.Context(), w.now); err != nil || w.agent.State() != s {
			w.Fatalf("a step of %s led to %s, want %s: %v %v", was, w.agent.State(), s, err, w.agent.why)
		}
	}
}

// phases checks the phases of the group's records, in ascending order of id.
func (w *world) phases(want ...slots.Phase) *slots.State {
	w.Helper()
	s, err := w.group.State(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	var got []slots.Phase
	for _, r := range s.Holders {
		got = append(got, r.Phase)
	}
	if !slices.Equal(got, want) {
		w.Fatalf("the holders are %+v, want phases %v", s.Holders, want)
	}
	return s
}

// neverRebooted checks that the agent has not requested a reboot of the machine.
func (w *world) neverRebooted() {
	w.Helper()
	if w.machine.reboots != 0 {
		w.Fatal("the agent requested a reboot")
	}
}

// why checks that a text is in the reasons that keep the agent in its state.
func (w *world) why(want string) {
	w.Helper()
	if got := w.agent.why.String(); !strings.Contains(got, want) {
		w.Errorf("the agent is %s because of %q, want %q among the reasons", w.agent.state, got, want)
	}
}

// history checks that the group's history has an event.
func (w *world) history(kind slots.Kind, reason string) {
	w.Helper()
	events, err := w.group.History(w.Context(), 100)
	if err != nil || !slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == kind && strings.Contains(e.Reason, reason) }) {
		w.Errorf("the history is %+v, %v, want %s because of %q", events, err, kind, reason)
	}
}

// values returns the values of a counter or a gauge.
func (w *world) values(c prometheus.Collector) (values []float64) {
	w.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		w.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			values = append(values, m.GetCounter().GetValue()+m.GetGauge().GetValue())
		}
	}
	return values
}

func (w *world) waiting(want int) {
	w.Helper()
	if s, err := w.group.State(w.Context()); err != nil || s.Waiting != want {
		w.Errorf("the group is %+v, want %d in the queue: %v", s, want, err)
	}
}

func (w *world) take(id, takenBy string) *slots.Slot {
	w.Helper()
	s, err := w.group.Acquire(w.Context(), slots.Request{ID: id, BootID: "boot-0", TakenBy: takenBy, Reason: "on purpose"})
	if err != nil {
		w.Fatal(err)
	}
	return s
}

func (w *world) release(s *slots.Slot) {
	w.Helper()
	if err := s.Release(w.Context()); err != nil {
		w.Fatal(err)
	}
}

var (
	store  string // endpoint, for all tests
	onEtcd = flag.Bool("on-etcd", false, "run all tests on the etcd of e2e/peers")
)

func TestMain(m *testing.M) {
	flag.Parse()
	debug.SetGCPercent(400) // simulated fleets allocate much and keep little
	dir, err := os.MkdirTemp("", "agent-test-")
	if err != nil {
		panic(err)
	}
	stop, err := startStore(dir)
	if err != nil {
		panic(err)
	}
	if err := createEpoch(); err != nil {
		panic(err)
	}
	code := m.Run()
	stop()
	os.RemoveAll(dir)
	os.Exit(code)
}

// createEpoch saves the first session a write that later ones do not have. No test may change the epoch of this store: that
// ends the rollouts of all others.
func createEpoch() error {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{store}})
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = admin.BumpEpoch(context.Background(), client)
	return err
}

// startStore sets store.
func startStore(dir string) (stop func(), err error) {
	if !*onEtcd {
		server, err := coorddtest.Run(dir, io.Discard)
		if err != nil {
			return nil, err
		}
		store = server.ClientURLs()[0]
		return func() { server.Stop() }, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: "../../../" + testenv.Etcd, Size: 1, Dir: dir, Plain: true})
	if err != nil {
		return nil, err
	}
	store = c.Members[0].ClientURL
	return c.Kill, nil
}

// inWorld runs a test with a new machine and group. A reboot is requested.
func inWorld(t *testing.T, test func(w *world)) { test(newWorld(t)) }

func newWorld(t *testing.T) *world {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{store}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		client.Close()
		deleteFleet(t, "test/"+t.Name())
	})
	g, err := slots.NewGroup(client, "test/"+t.Name(), "web")
	if err != nil {
		t.Fatal(err)
	}
	w := &world{T: t, client: client, group: g, now: noon, machine: &simulated{member: "store-1", wanted: []string{"a new kernel"}}}
	t.Cleanup(func() { w.kill() })
	w.restart()
	return w
}

// deleteFleet lets a test run again on the same store. It has its own client, because tests break theirs.
func deleteFleet(t *testing.T, prefix string) {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{store}})
	testenv.Must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err = client.Txn(ctx).Then(
		clientv3.OpDelete(prefix+"/", clientv3.WithPrefix()),
		clientv3.OpDelete(slots.RolloutPrefix(prefix), clientv3.WithPrefix()),
	).Commit()
	testenv.Must(t, err)
}

var errRefused = errors.New("logind says no")
