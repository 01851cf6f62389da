package rollout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/coordtest"
)

var noon = time.Now().UTC().Truncate(time.Second)

// site is a store, and a fleet whose group web has these machines.
type site struct {
	*testing.T
	*Store
	fleet *slots.Snapshot
}

func newSite(t *testing.T, client *clientv3.Client, machines int) *site {
	web := &slots.GroupView{}
	for i := range machines {
		web.Agents = append(web.Agents, slots.Status{
			ID: fmt.Sprint("id", i), Group: "web", Hostname: fmt.Sprintf("web-%d.example.com", i), Zone: fmt.Sprint("zone-", i%2), Stage: min(i, 1),
			Kernel: []string{"6.1.0-18", "6.1.0-18", "6.12.9"}[i%3], BootID: "boot", Rollouts: &slots.Consent{Reboot: true, WithoutUsers: true},
		})
	}
	return &site{t, NewStore(client, "ls"), &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": web}}}
}

func inMemory(t *testing.T, machines int) *site {
	t.Parallel()
	return newSite(t, coordtest.Start(t).NewClient(t).Client, machines)
}

func (s *site) fails(err, kind error, text string) {
	s.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		s.Errorf("the error is %v, want %q with %q", err, kind, text)
	}
}

func (s *site) try(q Request) (*View, error) {
	q.Group = "web"
	return s.Start(s.Context(), q, s.fleet, noon)
}

func (s *site) start(q Request) *View {
	s.Helper()
	v, err := s.try(q)
	testenv.Must(s.T, err)
	return s.view(v)
}

func (s *site) view(v *View) *View {
	s.Helper()
	v, err := s.Read(s.Context(), &v.Rollout, s.fleet)
	testenv.Must(s.T, err)
	return v
}

func (s *site) keys() int64 {
	s.Helper()
	resp, err := s.client.Get(s.Context(), "ls", clientv3.WithPrefix(), clientv3.WithCountOnly())
	testenv.Must(s.T, err)
	return resp.Count
}

// assignment returns the newest one of a machine.
func (s *site) assignment(t Target) *Assignment {
	s.Helper()
	all, _, err := s.Inbox("web").Read(s.Context(), func(string) *Target { return &t })
	testenv.Must(s.T, err)
	return &all[len(all)-1]
}

func (s *site) report(t Target, state State) {
	s.Helper()
	a := s.assignment(t)
	if ok, err := s.Inbox("web").Report(s.Context(), a, Progress{Attempt: a.Target.Attempt, State: state, BootID: "later"}); !ok {
		s.Fatalf("the report was not stored: %v", err)
	}
}

func ids(v *View) string {
	var ids []string
	for _, m := range v.Targets {
		ids = append(ids, m.ID)
	}
	for _, t := range v.LeftOut {
		ids = append(ids, "not "+t.ID)
	}
	return strings.Join(ids, " ")
}

func TestSelection(t *testing.T) {
	s := inMemory(t, 4)
	s.Store = s.DryRun()
	s.fleet.Groups["web"].Machines = []slots.Machine{
		{ID: "off", Group: "web", Hostname: "web-3.example.org", Stage: 2, BootID: "stale"},
		{ID: "id0", Group: "web", Hostname: "former-name", BootID: "boot"},
	}
	for want, q := range map[string]Request{
		"id0 id1 id2 id3 off":     {},
		"id1 id3":                 {Zones: []string{"zone-1"}},
		"id0 id1 off":             {Names: []string{"off", "WEB-1", "web-0.example.com", "id0"}},
		"id1":                     {Names: []string{"web-0", "web-1"}, Zones: []string{"zone-1"}},
		"id0 id1 id3 off not id2": {Kernel: "6.12"},
		"id2 off not id0 not id1": {Kernel: "6.1", Names: []string{"id0", "id1", "id2", "off"}},
	} {
		v, err := s.try(q)
		testenv.Must(s.T, err)
		if ids(v) != want || v.Machines != len(v.Targets) || slices.ContainsFunc(v.Targets, func(m Machine) bool { return m.BootID == "stale" }) {
			t.Errorf("%+v selects %+v, want %s", q, v, want)
		}
	}
	for text, test := range map[string]struct {
		kind error
		q    Request
	}{
		`called "web"`:            {ErrNoMachines, Request{Names: []string{"web-1", "web"}}},
		`zone "zone-7"`:           {ErrNoMachines, Request{Zones: []string{"zone-1", "zone-7"}}},
		"may be any of":           {ErrInvalid, Request{Names: []string{"web-3"}}},
		"run kernel 6.12 already": {ErrNothingToDo, Request{Names: []string{"web-2"}, Kernel: "6.12"}},
		"unit: ":                  {ErrInvalid, Request{Unit: "a; reboot"}},
		`"6.12.x" is not`:         {ErrInvalid, Request{Kernel: "6.12.x"}},
		`"v6.12" is not`:          {ErrInvalid, Request{Kernel: "v6.12"}},
		"does not change":         {ErrInvalid, Request{Unit: "nginx", Kernel: "6"}},
		"reason: ":                {ErrInvalid, Request{Reason: "a\nb"}},
		"at most 200":             {ErrInvalid, Request{Reason: strings.Repeat("a", 201)}},
		"before it begins":        {ErrInvalid, Request{NotBefore: noon.Add(time.Hour), Expires: noon.Add(time.Minute)}},
		"within 90d":              {ErrInvalid, Request{NotBefore: noon.AddDate(20000, 0, 0)}},
	} {
		_, err := s.try(test.q)
		s.fails(err, test.kind, text)
	}
	if n := s.keys(); n != 0 {
		t.Errorf("dry runs have stored %d keys", n)
	}
}

func TestRefusalsAreNamedAtOnce(t *testing.T) {
	s := inMemory(t, 4)
	agents := s.fleet.Groups["web"].Agents
	agents[0].Rollouts, agents[1].Rollouts, agents[2].Rollouts = nil, &slots.Consent{}, &slots.Consent{Reboot: true}
	v, err := s.try(Request{})
	testenv.Must(s.T, err)
	for _, v := range []*View{v, s.view(v)} {
		for i, why := range []string{"upgrade it", "rollouts.reboot", "rollouts.without_users", ""} {
			if p := v.Targets[i].Progress; !strings.Contains(p.Why, why) || (p.State == Refused) != (why != "") {
				t.Errorf("machine %d has %+v, want the refusal %q", i, p, why)
			}
		}
	}
}

// TestOnlyOneStartWins: of concurrent rollouts with the same machines, one is stored whole, and nothing of the others.
func TestOnlyOneStartWins(t *testing.T) {
	const machines = 2 * maxOps
	s := inMemory(t, machines)
	var starting sync.WaitGroup
	for range 4 {
		starting.Go(func() {
			if _, err := s.try(Request{}); err != nil {
				s.fails(err, ErrConflict, "rollout cancel")
			}
		})
	}
	starting.Wait()
	if n := s.keys(); n != 1+2*machines {
		t.Errorf("the store has %d keys, want a record, and two for each machine", n)
	}
	s.start(Request{Unit: "nginx"})
}

func TestCleanUp(t *testing.T) {
	s := inMemory(t, 2)
	active := s.start(Request{Unit: "nginx"})
	for id, begun := range map[string]time.Time{"0a": noon.Add(-draftTimeout), "0b": noon} {
		_, err := s.commit(t.Context(), nil, clientv3.OpPut(s.drafts()+id, encode(begun)), clientv3.OpPut(s.targets(id)+"a/b", "{}"))
		testenv.Must(s.T, err)
	}
	for range keptInactive + 5 {
		_, err := s.Cancel(t.Context(), s.start(Request{}).ID, Decision{At: noon})
		testenv.Must(s.T, err)
	}
	all, err := s.List(t.Context(), "")
	testenv.Must(s.T, err)
	if len(all) != keptInactive+2 || all[0].ID != active.ID || s.keys() != int64(len(all)*5+2) {
		t.Errorf("%d rollouts and %d keys are left; the first is %+v", len(all), s.keys(), all[0])
	}
	for i := 1; i < maxActive; i++ {
		s.start(Request{Unit: fmt.Sprint("unit", i)})
	}
	_, err = s.try(Request{})
	s.fails(err, ErrConflict, "cancel one")
}

// lifeCycle takes a rollout through all changes.
func (s *site) lifeCycle() {
	ctx, now := s.Context(), Decision{By: "ann", At: noon}
	v := s.start(Request{})
	canary, late := v.Targets[0].Target, v.Targets[1].Target
	s.report(canary, Failed)
	stale := s.view(v)
	s.fails(s.Retry(ctx, stale, stale.Targets[:2], noon), ErrConflict, "neither failed nor been skipped")
	before := s.assignment(canary)
	testenv.Must(s.T, s.Retry(ctx, stale, stale.Targets[:1], noon))
	if a := s.assignment(canary); a.Target.Attempt != 2 || a.Target.BootID != "later" || a.Rollout.modified <= stale.modified || a.Stage != 0 {
		s.Errorf("after a retry the canary has %+v", a)
	}
	if ok, err := s.Inbox("web").Report(ctx, before, Progress{Attempt: 1, State: Done}); ok || err != nil {
		s.Errorf("the report of an earlier attempt returns %t, %v", ok, err)
	}
	s.report(canary, Failed)
	stale = s.view(v)
	s.report(canary, Done)
	s.fails(s.Retry(ctx, stale, stale.Targets[:1], noon), ErrConflict, "changed meanwhile")
	v = s.view(v)
	s.fails(s.Skip(ctx, v, v.Targets, now), ErrConflict, "is done")
	testenv.Must(s.T, s.Skip(ctx, v, v.Targets[1:], now))
	_, err := s.Cancel(ctx, v.ID, now)
	s.fails(err, ErrConflict, "it is done")
	v = s.view(v)
	testenv.Must(s.T, s.Retry(ctx, v, v.Targets[1:], noon))
	if a := s.assignment(late); a.Target.Attempt != 1 || a.Target.Skipped != nil || a.Stage != 1 || s.view(v).Pending != v.Machines-1 {
		s.Errorf("after a skip and a retry the machine has %+v", a)
	}
	_, err = s.Pause(ctx, v.ID, now)
	if testenv.Must(s.T, err); s.view(v).Paused == nil {
		s.Error("the rollout is not paused")
	}
	_, err = s.Resume(ctx, v.ID, noon)
	if testenv.Must(s.T, err); s.view(v).Paused != nil {
		s.Error("the rollout is still paused")
	}
	for range 2 {
		_, err = s.Cancel(ctx, v.ID, now)
		testenv.Must(s.T, err)
	}
	_, err = s.Resume(ctx, v.ID, noon)
	s.fails(err, ErrConflict, "it was cancelled")
	_, err = s.Resume(ctx, "nope", noon)
	s.fails(err, ErrNotFound, "nope")

	v = s.start(Request{})
	_, err = admin.BumpEpoch(ctx, s.client)
	testenv.Must(s.T, err)
	if a := s.assignment(late); !strings.Contains(a.Rollout.Ended(noon), "restored") || s.view(v).IsActive(noon) {
		s.Errorf("in another epoch the machine has %+v", a)
	}
}

// users checks what the user of an agent may do, once the store has users.
func (s *site) users(endpoint string) {
	ctx, root := s.Context(), s.client
	if has, err := s.HasUsers(ctx); has || err != nil {
		s.Fatalf("HasUsers = %t, %v without users", has, err)
	}
	v := s.pause(s.start(Request{}))
	do := func(_ any, err error) { s.Helper(); testenv.Must(s.T, err) }
	grant := func(prefix string, kind clientv3.PermissionType) {
		do(root.RoleGrantPermission(ctx, "agent", prefix, clientv3.GetPrefixRangeEnd(prefix), kind))
	}
	for _, name := range []string{"root", "agent"} {
		do(root.RoleAdd(ctx, name))
		do(root.UserAdd(ctx, name, "a password"))
		do(root.UserGrantRole(ctx, name, name))
	}
	grant("ls/", clientv3.PermissionType(clientv3.PermReadWrite))
	grant(Prefix("ls"), clientv3.PermissionType(clientv3.PermRead))
	do(root.AuthEnable(ctx))
	root, s.Store = connect(s.T, endpoint, "root"), NewStore(connect(s.T, endpoint, "agent"), "ls")
	_, err := s.List(ctx, "web")
	s.fails(err, rpctypes.ErrPermissionDenied, "must be able to read "+recipes.EpochKey)
	s.bound(v.Targets[0].Target, noon)
	grant(recipes.EpochKey, clientv3.PermissionType(clientv3.PermRead))
	s.bound(v.Targets[0].Target, noon, reason.RolloutPaused)
	if has, err := s.HasUsers(ctx); !has || err != nil {
		s.Errorf("HasUsers = %t, %v with users", has, err)
	}
	s.report(v.Targets[0].Target, Done)
	_, err = s.try(Request{Unit: "nginx"})
	s.fails(err, rpctypes.ErrPermissionDenied, "permission to write the keys below ls-rollouts/")
}

func connect(t *testing.T, endpoint, user string) *clientv3.Client {
	c := slots.ClientConfig{Endpoints: []string{endpoint}}
	if user != "" {
		c.Username, c.Password = user, "a password"
	}
	client, err := slots.NewClient(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func startEtcd(t testing.TB) (endpoint string) {
	program := testenv.NeedBuilt(t, testenv.Etcd)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: program, Size: 1, Dir: t.TempDir(), Plain: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	return c.Members[0].ClientURL
}

// TestOnStores has more machines than one transaction of etcd can change.
func TestOnStores(t *testing.T) {
	for name, start := range map[string]func(testing.TB) string{"coordd": coorddtest.Start, "etcd": startEtcd} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			endpoint := start(t)
			s := newSite(t, connect(t, endpoint, ""), 2*maxOps)
			s.lifeCycle()
			s.users(endpoint)
		})
	}
}

func TestOtherClusterEndsARollout(t *testing.T) {
	s := inMemory(t, 1)
	v := s.start(Request{})
	v.Store.Cluster++
	_, err := s.client.Put(t.Context(), s.recordKey(&v.Rollout), encode(v.Rollout))
	testenv.Must(s.T, err)
	if why := s.assignment(v.Targets[0].Target).Rollout.Ended(noon); !strings.Contains(why, "replaced") {
		t.Errorf("the rollout of another cluster has ended because of %q", why)
	}
}

// TestDamage: a damaged record asks for nothing, and lost targets are not taken for machines that are done.
func TestDamage(t *testing.T) {
	s := inMemory(t, 2)
	v := s.start(Request{})
	_, err := s.commit(t.Context(), nil, clientv3.OpPut(s.records("web")+"0a", "{"), clientv3.OpPut(s.records("web")+"0b", encode(v.Rollout)),
		clientv3.OpDelete(s.targets(v.ID)+v.Targets[0].path()))
	testenv.Must(s.T, err)
	if all, err := s.List(t.Context(), "web"); len(all) != 1 {
		t.Errorf("List = %v, %v, want one rollout", all, err)
	}
	if _, err := s.Read(t.Context(), &v.Rollout, nil); err == nil || !strings.Contains(err.Error(), "1 of 2 machines are left") {
		t.Errorf("Read returns %v", err)
	}
}
