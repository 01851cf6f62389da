package slots

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// fakeAgent is the agent of one machine.
type fakeAgent struct {
	Status
	t     *testing.T
	group *Group
	lease clientv3.LeaseID
}

// boot starts an agent. Without a host name or a boot id, they follow from the machine id.
func boot(t *testing.T, g *Group, s Status) *fakeAgent {
	t.Helper()
	if s.Hostname == "" {
		s.Hostname = s.ID
	}
	if s.BootID == "" {
		s.BootID = "first boot of " + s.Hostname
	}
	a := &fakeAgent{s, t, g, newLease(t, g.client)}
	a.report()
	return a
}

func (a *fakeAgent) report() {
	a.t.Helper()
	testenv.Must(a.t, a.group.Report(a.t.Context(), a.lease, a.Status))
}

func (a *fakeAgent) crash() {
	a.t.Helper()
	_, err := a.group.client.Revoke(a.t.Context(), a.lease)
	testenv.Must(a.t, err)
}

// queue puts the machine into the queue, with a request from noon.
func (a *fakeAgent) queue() Request {
	a.t.Helper()
	want := a.Request()
	want.Since, want.TakenBy = noon, TakenByAgent
	testenv.Must(a.t, a.group.Enqueue(a.t.Context(), a.lease, want))
	return want
}

func snapshot(t *testing.T, g *Group) *Snapshot {
	t.Helper()
	s, err := g.Snapshot(t.Context())
	testenv.Must(t, err)
	return s
}

// lastWrite returns the revision of the last put below the group's prefix. That of the store also rises when leases of other tests end.
func lastWrite(t *testing.T, g *Group) int64 {
	t.Helper()
	found, err := g.client.Get(t.Context(), g.prefix+"/", clientv3.WithLastRev()...)
	testenv.Must(t, err)
	return found.Kvs[0].ModRevision
}

// wantAbsent checks the absent machines of a group, given as "a silent, b missing".
func wantAbsent(t *testing.T, g *Group, want string) {
	t.Helper()
	var got []string
	for _, a := range snapshot(t, g).Absent(g.Name()) {
		got = append(got, a.Name()+map[bool]string{false: " silent", true: " missing"}[a.Missing])
	}
	if strings.Join(got, ", ") != want {
		t.Fatalf("the absent machines are %q, want %q", got, want)
	}
}

func forget(t *testing.T, g *Group, name string) {
	t.Helper()
	absent := snapshot(t, g).Absent(g.Name())
	testenv.Must(t, g.Forget(t.Context(), absent[slices.IndexFunc(absent, func(a Absence) bool { return a.Name() == name })].Machine, nil, "ann", "", noon))
}

func sibling(g *Group, name string) *Group { return groupOf(g.client, g.prefix, name) }

func TestList(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"an entry outlasts its agent":           testEntry,
			"a report repairs a restored store":     testRestoredEntry,
			"ids and names repeat":                  testRepeatedNames,
			"only absent machines are forgotten":    testForget,
			"a damaged entry counts":                testDamagedMachine,
			"earlier releases can read the policy":  testPolicyKeys,
			"missing machines count by the policy":  testCountMissing,
			"all limits count missing machines":     testLimitsCountMissing,
			"a restart is down in both groups":      testRestartCounts,
			"a restart and a reboot do not overlap": testRestartExcludes,
			"stand-ins end with their slots":        testStandIn,
			"the limit 0 stops a holder":            testLimitZeroStops,
			"a failure without a slot takes one":    testFailWithoutSlot,
			"canaries outside the queue go first":   testCanaryOutsideQueue,
			"a crash begins the soak again":         testCrashBeginsTheSoakAgain,
			"a canary must soak":                    testCanarySoaks,
			"canaries report after an outage":       testStagesAfterOutage,
			"the monitor confirms":                  testMonitorConfirms,
			"an outage makes nobody missing":        testMonitorAfterOutage,
			"the monitor forgets":                   testMonitorForgets,
			"the monitor lists earlier releases":    testMonitorLists,
			"the monitor yields to a return":        testMonitorRaces,
			"an ephemeral one keeps its canary":     testCanaryOfAnEphemeralMachineStaysListed,
			"the monitor forgets ephemeral ones":    testMonitorForgetsEphemeral,
			"metrics":                               testMetrics,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroupAlone(t, client)) })
		}
	})
}

func testEntry(t *testing.T, g *Group) {
	if has, err := g.HasMachines(t.Context()); has || err != nil {
		t.Errorf("HasMachines of a new group returned %v, %v", has, err)
	}
	a := boot(t, g, Status{ID: "a", Zone: "z", Stage: 2, Kernel: "6.1", OS: "12"})
	written := lastWrite(t, g)
	a.report()
	if now := lastWrite(t, g); now != written {
		t.Errorf("the same status was written again: revision %d, then %d", written, now)
	}
	a.crash()
	a = boot(t, g, Status{ID: "a", Zone: "z", Stage: 2, Kernel: "6.12", OS: "13", BootID: "second", Wanted: "firmware"})
	a.crash()
	wantAbsent(t, g, "a silent")
	m := snapshot(t, g).Absent(g.Name())[0]
	if got, want := fmt.Sprint(m.Group, m.Zone, m.Stage, m.Wanted, m.KernelBefore, m.Kernel, m.OSBefore, m.OS),
		fmt.Sprint(g.Name(), "z", 2, "firmware", "6.1", "6.12", "12", "13"); got != want || m.Seen.IsZero() || m.Rebooted.IsZero() {
		t.Errorf("the entry is %+v", m)
	}
	if has, err := g.HasMachines(t.Context()); !has || err != nil {
		t.Errorf("HasMachines returned %v, %v", has, err)
	}
}

func testRestoredEntry(t *testing.T, g *Group) {
	a := boot(t, g, Status{ID: "a", Wanted: "a kernel"})
	_, err := g.client.Delete(t.Context(), g.keysOf(entries), clientv3.WithPrefix())
	testenv.Must(t, err)
	put(t, g, g.agentKey("a"), `{"id":"a","hostname":"a"}`)
	a.report()
	if v := snapshot(t, g).group(g.Name()); len(v.Machines) != 1 || v.Machines[0].Wanted == "" || v.Agents[0].Wanted == "" {
		t.Errorf("after a report the group is %+v", v)
	}
}

func testRepeatedNames(t *testing.T, g *Group) {
	original, clone := boot(t, g, Status{ID: "same", Hostname: "original"}), boot(t, g, Status{ID: "same", Hostname: "clone"})
	original.crash()
	clone.report()
	clone.queue()
	wantAbsent(t, g, "original silent")
	forget(t, g, "original")

	boot(t, g, Status{ID: "old", Hostname: "installed-again", BootID: "1"}).crash()
	boot(t, g, Status{ID: "new", Hostname: "installed-again", BootID: "2"})
	boot(t, g, Status{ID: "c1", Hostname: "container-1", BootID: "of the host"}).crash()
	boot(t, g, Status{ID: "c2", Hostname: "container-2", BootID: "of the host"})
	boot(t, sibling(g, "other"), Status{ID: "c1", Hostname: "container-1", BootID: "of another host"})
	const absent = "container-1 silent, installed-again silent"
	wantAbsent(t, g, absent)

	boot(t, g, Status{ID: "r", Hostname: "before", BootID: "r1"}).crash()
	boot(t, g, Status{ID: "r", Hostname: "renamed", BootID: "r2", PreviousBoot: "r1"})
	boot(t, g, Status{ID: "d", Hostname: "short"}).crash()
	boot(t, g, Status{ID: "d", Hostname: "Short.example.org"})
	boot(t, g, Status{ID: "moved"}).crash()
	moved := boot(t, sibling(g, "other"), Status{ID: "moved"})
	wantAbsent(t, g, absent)
	newFakeMonitor(t, g).run(time.Second)
	moved.crash()
	wantAbsent(t, g, absent)
}

func testForget(t *testing.T, g *Group) {
	boot(t, g, Status{ID: "a"}).crash()
	m := snapshot(t, g).Absent(g.Name())[0].Machine
	refuses := func(why string) {
		t.Helper()
		if err := g.Forget(t.Context(), m, nil, "ann", "", noon); !errors.Is(err, ErrNotMissing) || !strings.Contains(err.Error(), why) {
			t.Errorf("Forget returned %v, want %q", err, why)
		}
	}
	slot := acquire(t, g, "a")
	refuses("holds a slot")
	release(t, slot)
	a := boot(t, g, Status{ID: "a", Wanted: "a kernel"})
	refuses("is alive")
	a.crash()
	refuses("has changed")

	changed := g.Watch(t.Context())
	testenv.Must(t, <-changed)
	forget(t, g, "a")
	testenv.Must(t, <-changed)
	wantAbsent(t, g, "")
}

func testDamagedMachine(t *testing.T, g *Group) {
	setPolicy(t, g, Policy{CountMissing: true})
	put(t, g, g.keysOf(entries)+"a/web-1", "{")
	put(t, g, g.keysOf(entries)+"no-host", "{}")
	if s := snapshot(t, g); len(s.Damaged) != 2 {
		t.Errorf("the damage is %v, want both keys", s.Damaged)
	}
	b := boot(t, g, Status{ID: "b"}).queue()
	turn(t, g, b, noon, RefusedFull)
	forget(t, g, "web-1")
	turn(t, g, b, noon, "")
}

func testPolicyKeys(t *testing.T, g *Group) {
	want := Policy{Zones: 2, CountMissing: true, ForgetAfterSeconds: 60}
	setPolicy(t, g, want)
	found, err := g.client.Get(t.Context(), g.base, clientv3.WithPrefix())
	if err != nil || len(found.Kvs) != 1 || string(found.Kvs[0].Value) != `{"zones":2}` {
		t.Fatalf("an earlier release reads %v, %v", found, err)
	}
	put(t, g, g.policyKey(), `{"zones":3}`) // and writes this
	want.Zones = 3
	if terms, err := g.Terms(t.Context()); err != nil || terms.Policy != want {
		t.Errorf("the policy is %+v, %v, want %+v", terms.Policy, err, want)
	}
	setPolicy(t, g, Policy{})
	if terms, err := g.Terms(t.Context()); err != nil || terms.Policy != (Policy{}) {
		t.Errorf("the policy is %+v, %v, want none", terms.Policy, err)
	}
}

// TestListWithoutSpace: an operator can still count and forget missing machines.
func TestListWithoutSpace(t *testing.T) {
	t.Parallel()
	client := newClient(t, coorddtest.Start(t))
	g := newGroup(t, client, DefaultGroup)
	boot(t, g, Status{ID: "a"}).crash()
	m := newFakeMonitor(t, g)
	m.run(statusTTL / 2)
	raiseNoSpace(t, client)
	m.clock = m.clock.Add(statusTTL / 2)
	if _, err := m.round(t.Context()); !coordv1.LacksSpace(err) || m.isTrusted() {
		t.Errorf("in a full store a round returned %v, want that it counts as an outage", err)
	}
	setPolicy(t, g, Policy{CountMissing: true})
	forget(t, g, "a")
	wantAbsent(t, g, "")
}

// TestStatusWithoutEntry: a limit that leaves room only for the status does not keep an agent from reporting.
func TestStatusWithoutEntry(t *testing.T) {
	t.Parallel()
	client := newClient(t, coorddtest.Start(t))
	g := newGroup(t, client, DefaultGroup)
	limit := &coordv1.LimitRequest{Prefix: []byte(DefaultPrefix), MaxKeys: new(int64(1))}
	_, err := coordv1.NewSpaceClient(client.ActiveConnection()).Limit(t.Context(), limit)
	testenv.Must(t, err)
	boot(t, g, Status{ID: "a"}).report()
	if v := snapshot(t, g).group(g.Name()); len(v.Agents) != 1 || len(v.Machines) != 0 {
		t.Errorf("the group is %+v, want only the status", v)
	}
}
