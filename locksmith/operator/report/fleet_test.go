package report_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const usual = 4 * time.Minute // of a reboot

// fleet is the group "web" below a prefix of its own. It has no agents: the test writes what they would.
type fleet struct {
	testing.TB
	client  *clientv3.Client
	prefix  string
	group   *slots.Group
	store   *rollout.Store
	reader  *report.Reader
	lease   clientv3.LeaseID
	now     time.Time
	rollout *rollout.Rollout
}

func connect(t testing.TB) *clientv3.Client {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// newFleet returns a group of idle machines. Those whose names begin with "canary" are in stage 0, and the others in stage 1.
func newFleet(t testing.TB, client *clientv3.Client, names ...string) *fleet {
	f := &fleet{TB: t, client: client, prefix: rand.Text(), now: time.Now().UTC().Truncate(time.Second)}
	f.store, f.reader, f.group = rollout.NewStore(client, f.prefix), report.NewReader(client, f.prefix), f.groupOf("web")
	lease, err := client.Grant(t.Context(), 3600)
	testenv.Must(f, err)
	f.lease = lease.ID
	for _, name := range names {
		f.agent(name, func(*slots.Status) {})
	}
	return f
}

func (f *fleet) actions() *operator.Actions { return &operator.Actions{Reports: f.reader} }

func (f *fleet) dryRun() *operator.Actions { return &operator.Actions{Reports: f.reader.DryRun()} }

func (f *fleet) groupOf(name string) *slots.Group {
	g, err := slots.NewGroup(f.client, f.prefix, name)
	testenv.Must(f, err)
	return g
}

func (f *fleet) put(key string, value any) {
	text, err := json.Marshal(value)
	testenv.Must(f, err)
	_, err = f.client.Put(f.Context(), f.prefix+key, string(text))
	testenv.Must(f, err)
}

func (f *fleet) delete(key string) {
	_, err := f.client.Delete(f.Context(), f.prefix+key)
	testenv.Must(f, err)
}

func stageOf(name string) int {
	if strings.HasPrefix(name, "canary") {
		return 0
	}
	return 1
}

// agent reports the status of a machine.
func (f *fleet) agent(name string, edit func(*slots.Status)) {
	s := slots.Status{
		ID: "id-" + name, Hostname: name, Stage: stageOf(name), State: "idle", Since: f.now, BootID: "boot-" + name, Kernel: "6.1", Distribution: "debian",
		Rollouts: &slots.Consent{Reboot: true, Restart: []string{"nginx.service"}, WithoutUsers: true},
	}
	edit(&s)
	testenv.Must(f, f.group.Report(f.Context(), f.lease, s))
}

// outdatedAgent writes a status as the agents before release 8468b90f did.
func (f *fleet) outdatedAgent(name string) {
	f.put("/agents/web/id-"+name, slots.Status{ID: "id-" + name, Hostname: name, Stage: stageOf(name), State: "idle"})
}

// kept makes a machine want a reboot, in a state outside the queue.
func (f *fleet) kept(name string, state slots.AgentState, why string, opens time.Time) {
	f.agent(name, func(s *slots.Status) { s.State, s.Wanted, s.Blocked, s.Opens = state, "a reboot", []string{why}, opens })
}

func (f *fleet) silence(name string) { f.delete("/agents/web/id-" + name) }

// lose makes a machine missing.
func (f *fleet) lose(name string) {
	f.silence(name)
	f.put("/missing/web/id-"+name+"/"+name, slots.Machine{Hostname: name, Seen: f.now})
}

// slot gives a machine a slot of a group, whatever the rules say.
func (f *fleet) slot(group, name string, phase slots.Phase, failed string) {
	r := slots.Record{
		Request: slots.Request{ID: "id-" + name, Group: group, Hostname: name, Stage: stageOf(name), TakenBy: slots.TakenByAgent, Since: f.now},
		Phase:   phase, PhaseSince: f.now, Failed: failed,
	}
	if strings.HasPrefix(group, "unit-") {
		r.Home, r.TakenBy, r.Reason = "web", slots.TakenByRestart, "restart of nginx.service"
	}
	f.put("/slots/holders/"+group+"/"+r.ID, r)
}

func (f *fleet) policy(p slots.Policy) {
	if p.IgnoreMissing {
		f.put("/slots/cluster/ignore-missing/web", "")
	}
	f.put("/slots/groups/web/policy", p)
}

// start starts a rollout that every agent has seen.
func (f *fleet) start(q rollout.Request) {
	for _, m := range f.startUnseen(q).Targets {
		if m.Progress.State == rollout.Waiting {
			f.progress(m.Hostname, rollout.Waiting, "")
		}
	}
}

func (f *fleet) startUnseen(q rollout.Request) *rollout.View {
	q.Group = "web"
	v, err := f.store.Start(f.Context(), q, f.snapshot(), f.now)
	testenv.Must(f, err)
	f.rollout = &v.Rollout
	return v
}

// progress reports a step of a machine.
func (f *fleet) progress(name string, state rollout.State, why string) {
	p := rollout.Progress{Attempt: 1, Waiting: f.now, Kernel: "6.1"}
	p.Enter(state, why, f.now)
	if state == rollout.Done {
		p.Kernel = "6.12"
		f.delete(fmt.Sprintf("/rollouts/%s/pending/%02d/id-%s/%[3]s", f.rollout.ID, stageOf(name), name))
	}
	f.put(fmt.Sprintf("/rollouts/%s/progress/id-%s/%[2]s", f.rollout.ID, name), p)
}

// goDown lets a machine reboot for the rollout.
func (f *fleet) goDown(name string) {
	f.slot("web", name, slots.Rebooting, "")
	f.progress(name, rollout.Down, "")
	f.silence(name)
}

func (f *fleet) leaveOut(name string) {
	v := f.view()
	machines, err := v.Named(name)
	testenv.Must(f, err)
	testenv.Must(f, f.store.Skip(f.Context(), v, machines, rollout.Decision{By: "root", Reason: "broken", At: f.now}))
}

func (f *fleet) snapshot() *slots.Snapshot {
	s, err := f.reader.Fleet(f.Context())
	testenv.Must(f, err)
	return s
}

func (f *fleet) view() *rollout.View {
	v, err := f.store.Read(f.Context(), f.rollout, f.snapshot())
	testenv.Must(f, err)
	return v
}

// after returns the report some time after the start.
func (f *fleet) after(d time.Duration) *report.Report {
	return report.Of(f.view(), f.snapshot(), usual, f.now.Add(d))
}

// want checks the state, and that each problem has the parts of one text, which "|" separates. ID stands for that of the rollout.
func (f *fleet) want(r *report.Report, state report.State, problems ...string) {
	f.Helper()
	var got []string
	for _, p := range r.Problems {
		text := fmt.Sprintf("%s %s: %s", p.Name(), p.Kind, p.Why)
		for _, a := range p.Advice {
			text += " $ " + strings.ReplaceAll(a.Command, r.ID, "ID")
		}
		got = append(got, text)
	}
	ok := r.State == state && len(got) == len(problems)
	for i := 0; ok && i < len(got); i++ {
		for part := range strings.SplitSeq(problems[i], "|") {
			ok = ok && strings.Contains(got[i], part)
		}
	}
	if !ok {
		f.Errorf("after %v the rollout is %s (%s) with the problems %q;\nwant %s with %q", r.Now.Sub(f.now), r.State, r.Summary, got, state, problems)
	}
}

func (f *fleet) wantEnd(r *report.Report, after time.Duration) {
	f.Helper()
	if want := f.now.Add(after); !r.ExpectedEnd.Equal(want) {
		f.Errorf("the expected end is %v, %v after the start; want %v", r.ExpectedEnd, r.ExpectedEnd.Sub(f.now), after)
	}
}
