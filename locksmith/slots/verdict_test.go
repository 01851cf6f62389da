package slots

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

// describe returns a verdict as lines such as "full: a (silent)".
func describe(verdict Verdict) (lines []string) {
	for _, refused := range verdict {
		var names []string
		for _, o := range refused.WaitsFor {
			names = append(names, fmt.Sprintf("%s (%s)", o.Name(), o.Cause))
		}
		lines = append(lines, fmt.Sprint(refused.Kind, " ", names))
	}
	return lines
}

func TestVerdictNamesAllThatIsInTheWay(t *testing.T) {
	t.Parallel()
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	setPolicy(t, g, Policy{Max: at(2), SoakSeconds: 600})
	acquire(t, sibling(g, "other"), "elsewhere")
	limitCluster(t, g, 3)
	boot(t, g, Status{ID: "blocked", Wanted: "a kernel"})
	boot(t, g, Status{ID: "ill", Stage: 1, Unhealthy: true})
	boot(t, g, Status{ID: "dead", Stage: 2}).crash()
	enqueue(t, g, Request{ID: "web", Stage: 2, Since: noon})
	testenv.Must(t, g.Fleet.Pause(t.Context(), Pause{By: "ann"}))

	s := snapshot(t, g)
	turn := s.Decide(g.Name(), noon)[0]
	want := []string{
		"paused []",
		"full [dead (silent) ill (unhealthy)]",
		"cluster-limit [elsewhere (has a slot) dead (silent) ill (unhealthy)]",
		"canary [blocked (not done)]",
		"canary [ill (unhealthy)]",
		"canary []",
	}
	if got := describe(turn.Verdict); !slices.Equal(got, want) {
		t.Fatalf("the verdict is %q, want %q", got, want)
	}
	if soak := turn.Verdict[len(want)-1]; !soak.Until.Equal(noon.Add(10 * time.Minute)) {
		t.Errorf("the soak ends at %v, want ten minutes after the request", soak.Until)
	}

	// Without the machines and the pause that it names, and after its time, nothing else refuses.
	facts := s.Facts(g.Name()).Without(func(o *Obstacle) bool { return o.Group == g.Name() })
	facts.ClusterStanding.Pause = nil
	if _, verdict := facts.Turns(noon.Add(10 * time.Minute)).Next(turn.Request); verdict != nil {
		t.Errorf("without what was in its way, the machine gets %q", describe(verdict))
	}
}

// Programs of the last release read these values, and have written the older forms.
func TestStoredForms(t *testing.T) {
	t.Parallel()
	g := newGroup(t, newClient(t, coorddtest.Start(t)), DefaultGroup)
	wantStored := func(key, want string) {
		t.Helper()
		var stored, wanted map[string]any
		testenv.Must(t, json.Unmarshal(must.Get(g.begin(t.Context(), "read").get(key)).GetValue(), &stored))
		testenv.Must(t, json.Unmarshal([]byte(want), &wanted))
		if fmt.Sprint(stored) != fmt.Sprint(wanted) {
			t.Errorf("%s has %v, want %v", key, stored, wanted)
		}
	}

	want := enqueue(t, g, Request{ID: "a", Since: noon})
	wantStored(g.queueKey(want), `{"id":"a","group":"default","phase":"waiting","phase_since":"0001-01-01T00:00:00Z","since":"2020-01-01T12:00:00Z"}`)
	turn(t, g, want, noon.Add(time.Hour), "")
	wantStored(g.holderKey("a"), `{"id":"a","group":"default","phase":"held","phase_since":"2020-01-01T13:00:00Z","since":"2020-01-01T13:00:00Z"}`)

	put(t, g, g.holderKey("a"), `{"id":"a","phase":"updating","phase_since":"2120-01-01T12:00:00Z","updating_since":"2020-01-01T12:00:00Z"}`)
	if r := must.Get(g.Find(t.Context(), "a")).Record; !r.PhaseSince.Equal(noon) {
		t.Errorf("the update has run since %v, want %v", r.PhaseSince, noon)
	}
}

// An operator may give a group's agents only the slots, and the machines of that group.
func TestUserOfOneGroup(t *testing.T) {
	t.Parallel()
	endpoint, ctx := coorddtest.Start(t), t.Context()
	root := newClient(t, endpoint)
	g := newGroup(t, root, "web")
	setPolicy(t, g, Policy{Max: at(2)})
	canary := boot(t, g, Status{ID: "canary", Distribution: "debian", Kernel: newKernel, Wanted: "a library"})
	boot(t, g, Status{ID: "locked", Stage: 1})
	boot(t, sibling(g, "db"), Status{ID: "db"})
	grant(t, sibling(g, DefaultGroup), Request{ID: "locked", Stage: 1, TakenBy: TakenByOperator})

	for _, name := range []string{"root", "web"} {
		must.Get(root.RoleAdd(ctx, name))
		must.Get(root.UserAdd(ctx, name, "secret"))
		must.Get(root.UserGrantRole(ctx, name, name))
	}
	prefixes := []string{g.prefix + "/slots/"}
	for _, part := range []string{queues, agents, entries, missingMarks, presences, histories} {
		prefixes = append(prefixes, g.keysOf(part))
	}
	for _, prefix := range prefixes {
		must.Get(root.RoleGrantPermission(ctx, "web", prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}
	must.Get(root.AuthEnable(ctx))

	client := must.Get(NewClient(ClientConfig{Endpoints: []string{endpoint}, Username: "web", Password: "secret"}))
	defer client.Close()
	own := groupOf(client, g.prefix, g.Name())
	if _, err := own.Snapshot(ctx); err == nil {
		t.Fatal("the user can read the whole fleet")
	}

	want := enqueue(t, own, booting("a", newKernel))
	turn(t, own, want, noon, RefusedStage)
	canary.Wanted = ""
	testenv.Must(t, own.Report(ctx, canary.lease, canary.Status))
	turn(t, own, want, noon, "")
	if _, err := own.Acquire(ctx, Request{ID: "b"}); !errors.Is(err, ErrFull) {
		t.Errorf("beside a holder and a locked machine, the user gets %v, want a full group", err)
	}
}
