package slots

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

// fakeMonitor is a monitor with a clock of its own.
type fakeMonitor struct {
	*monitor
	t     *testing.T
	clock time.Time
}

func newFakeMonitor(t *testing.T, g *Group) *fakeMonitor {
	m := &fakeMonitor{t: t, clock: time.Now()}
	m.monitor = newMonitor(g, "test", slog.New(slog.DiscardHandler), func() time.Time { return m.clock })
	t.Cleanup(m.resign)
	return m
}

// run runs rounds for a time, as far apart as they can be without an outage. The last one is at its end.
func (m *fakeMonitor) run(d time.Duration) {
	m.t.Helper()
	for d > 0 {
		step := min(d, 30*time.Second)
		m.clock, d = m.clock.Add(step), d-step
		m.mirror.Expire() // the watch knows nothing of this clock
		_, err := m.round(m.t.Context())
		testenv.Must(m.t, err)
	}
}

// crash ends the monitor and its key.
func (m *fakeMonitor) crash() {
	m.candidate.Resign()
}

func testMonitorConfirms(t *testing.T, g *Group) {
	a, holder := boot(t, g, Status{ID: "a"}), boot(t, g, Status{ID: "holder"})
	acquire(t, g, "holder")
	holder.crash()
	m, standby := newFakeMonitor(t, g), newFakeMonitor(t, g)
	m.run(2 * statusTTL)
	written := lastWrite(t, g)
	m.run(statusTTL)
	standby.run(2 * statusTTL)
	if now := lastWrite(t, g); now != written || standby.candidate.IsElected() {
		t.Errorf("while nothing changed, the revision went from %d to %d; the second monitor is elected: %t", written, now, standby.candidate.IsElected())
	}
	alive := m.clock.Add(-statusTTL)
	a.crash()
	m.run(minSilence / 2)
	wantAbsent(t, g, "a silent")
	m.run(minSilence / 2)
	wantAbsent(t, g, "a missing")
	if seen := snapshot(t, g).Absent(g.Name())[0].Seen; !seen.Equal(alive) {
		t.Errorf("the machine was last seen at %v, want %v", seen, alive)
	}
	boot(t, g, Status{ID: "a"}).crash()
	wantAbsent(t, g, "a silent")
	m.crash()
	standby.run(time.Second)
	wantAbsent(t, g, "a missing")
}

func testMonitorAfterOutage(t *testing.T, g *Group) {
	boot(t, g, Status{ID: "before"}).crash()
	a := boot(t, g, Status{ID: "a"})
	m := newFakeMonitor(t, g)
	m.run(statusTTL - time.Second)
	wantAbsent(t, g, "before silent")
	m.run(time.Second)
	wantAbsent(t, g, "before missing")

	m.clock = m.clock.Add(time.Hour) // without an answer of the store, which then ends all leases
	a.crash()
	m.run(outageGrace)
	wantAbsent(t, g, "a silent, before missing")
	m.run(30 * time.Second)
	wantAbsent(t, g, "a missing, before missing")
}

// TestMonitorAwaitsASlowReturn: the machines need longer than the grace to come back, and one of them keeps crashing.
func TestMonitorAwaitsASlowReturn(t *testing.T) {
	t.Parallel()
	g := newGroup(t, newClient(t, coorddtest.Start(t)), DefaultGroup)
	slow := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"}
	for _, id := range append(slow, "dead") {
		boot(t, g, Status{ID: id}).crash()
	}
	m := newFakeMonitor(t, g)
	m.clock = m.clock.Add(time.Hour)
	for _, id := range slow[1:] {
		m.run(returnGrace / 2)
		if marks := snapshot(t, g).group(g.Name()).marks; len(marks) != 0 {
			t.Fatalf("while machines come back, the marks are %v", marks)
		}
		boot(t, g, Status{ID: id})
	}
	for range 3 {
		a := boot(t, g, Status{ID: "a"})
		m.run(returnGrace / 4)
		a.crash()
		m.run(returnGrace / 4)
	}
	wantAbsent(t, g, "a missing, dead missing")
}

func testMonitorForgets(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{ForgetAfterSeconds: 300})
	acquire(t, g, "holder")
	for _, s := range []Status{
		{ID: "canary", Wanted: "a kernel"}, {ID: "failed", Stage: 1, State: AgentFailed}, {ID: "holder", Stage: 1},
		{ID: "idle canary"}, {ID: "last stage", Stage: 1, Wanted: "a kernel"},
	} {
		boot(t, g, s).crash()
	}
	const all = "canary missing, failed missing, idle canary missing, last stage missing"
	m := newFakeMonitor(t, g)
	m.run(statusTTL + 3*time.Minute)
	m.crash()

	m = newFakeMonitor(t, g)
	m.clock = m.clock.AddDate(1, 0, 0) // neither a wrong clock nor an outage counts
	m.run(outageGrace + 2*time.Minute)
	wantAbsent(t, g, all)
	m.run(3 * time.Minute) // less than the policy's time: the first monitor's counts too
	wantAbsent(t, g, "canary missing, failed missing")
	if listed := snapshot(t, g).group(g.Name()).Machines; len(listed) != 3 {
		t.Errorf("the list is %+v, want the holder too", listed)
	}
}

func testMonitorForgetsEphemeral(t *testing.T, g *Group) {
	acquire(t, g, "holder")
	for _, s := range []Status{{ID: "failed", State: AgentFailed}, {ID: "holder"}, {ID: "just updated", OnProbation: true}, {ID: "spot"}} {
		s.Stage, s.Ephemeral = MaxStage, true
		boot(t, g, s).crash()
	}
	boot(t, g, Status{ID: "server"}).crash()

	m := newFakeMonitor(t, g)
	var withdrawn []string
	m.withdraw = func(_ context.Context, gone *Machine, _ time.Time) ([]clientv3.Cmp, []clientv3.Op, error) {
		withdrawn = append(withdrawn, gone.ID)
		return nil, nil, nil
	}
	m.run(statusTTL - time.Second) // its agent may be about to report
	wantAbsent(t, g, "failed silent, just updated silent, server silent, spot silent")

	m.run(time.Hour)
	wantAbsent(t, g, "failed missing, just updated missing, server missing")
	if listed := snapshot(t, g).group(g.Name()).Machines; len(listed) != 4 || strings.Join(withdrawn, ", ") != "spot" {
		t.Errorf("the list is %+v, want the holder too; withdrawn are %q", listed, withdrawn)
	}
}

func testCanaryOfAnEphemeralMachineStaysListed(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{ForgetAfterSeconds: 60})
	boot(t, g, Status{ID: "spot", Stage: MaxStage, Ephemeral: true, Wanted: "a kernel"})
	boot(t, g, Status{ID: "server", Updated: time.Now()}).crash()
	newFakeMonitor(t, g).run(10 * time.Minute)
	wantAbsent(t, g, "server missing")
}

func testMonitorLists(t *testing.T, g *Group) {
	report := func() clientv3.LeaseID {
		lease := newLease(t, g.client)
		_, err := g.client.Put(t.Context(), g.agentKey("old"), `{"id":"old","hostname":"Old","zone":"z"}`, clientv3.WithLease(lease))
		testenv.Must(t, err)
		return lease
	}
	lease, m := report(), newFakeMonitor(t, g)
	m.run(statusTTL)
	_, err := g.client.Revoke(t.Context(), lease)
	testenv.Must(t, err)
	m.run(minSilence)
	wantAbsent(t, g, "Old missing")
	report()
	wantAbsent(t, g, "")
	m.run(time.Second)
	if marks := snapshot(t, g).group(g.Name()).marks; len(marks) != 0 {
		t.Errorf("after the machine's return the marks are %v", marks)
	}
}

// testMonitorRaces lets machines return between the monitor's snapshot and its writes.
func testMonitorRaces(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{ForgetAfterSeconds: 10})
	boot(t, g, Status{ID: "to forget"}).crash()
	m := newFakeMonitor(t, g)
	m.run(statusTTL + time.Second)
	boot(t, g, Status{ID: "to confirm"}).crash()
	m.clock = m.clock.Add(20 * time.Second)
	due := m.review(snapshot(t, g))
	boot(t, g, Status{ID: "to forget"})
	boot(t, g, Status{ID: "to confirm"})
	for _, write := range due {
		testenv.Must(t, write(t.Context()))
	}
	if v := snapshot(t, g).group(g.Name()); len(due) != 2 || len(v.Machines) != 2 || len(v.marks) != 0 {
		t.Errorf("after %d writes the group is %+v, want both machines and no mark", len(due), v)
	}
}

func TestMonitorRunsUntilItsContextEnds(t *testing.T) {
	t.Parallel()
	g := newGroup(t, newClient(t, coorddtest.Start(t)), DefaultGroup)
	put(t, g, g.agentKey("old"), `{"id":"old"}`)
	ctx, cancel := context.WithCancel(t.Context())
	listed := g.client.Watch(ctx, g.keysOf(entries), clientv3.WithPrefix(), clientv3.WithRev(1))
	go func() {
		<-listed
		cancel()
	}()
	g.Monitor(ctx, "web-1", RolloutDuties{}, slog.New(slog.DiscardHandler))
}

func testMetrics(t *testing.T, g *Group) {
	other, want := sibling(g, "other"), restartOn(g, "b")
	want.Since = time.Unix(77, 0)
	testenv.Must(t, grant(t, sibling(g, "unit"), want).Fail(t.Context(), "it crashed", noon))
	boot(t, g, Status{ID: "a"}).crash()
	boot(t, other, Status{ID: "x"}).crash()
	boot(t, other, Status{ID: "y"}).crash()
	newFakeMonitor(t, g).run(statusTTL)
	boot(t, g, Status{ID: "only silent"}).crash()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(NewCollector(g))
	families, err := registry.Gather()
	testenv.Must(t, err)
	var got []string
	for _, f := range families {
		for _, m := range f.GetMetric() {
			got = append(got, fmt.Sprint(strings.TrimPrefix(f.GetName(), "locksmith_"), " ", m.GetLabel()[0].GetValue(), " ", m.GetGauge().GetValue()))
		}
	}
	if got, want := strings.Join(got, ", "), "machines_missing g/1 1, machines_missing other 2, "+
		"missing_machine_info locksmithctl --group g/1 forget a 1, missing_machine_info locksmithctl --group other forget x 1, "+
		"slots_failed g/1 1, slots_held g/1 1, "+
		"slots_max g/1 1, slots_oldest_timestamp_seconds g/1 77, slots_paused g/1 0, slots_waiting g/1 0"; got != want {
		t.Errorf("the metrics are\n%s, want\n%s", got, want)
	}
}
