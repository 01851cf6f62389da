package coordapi

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// restoreAll restores all keys to a revision. It returns the outcomes by key, and the number of calls.
func (r *harness) restoreAll(t *testing.T, ask *coordv1.RestoreRequest) (outcomes map[string]string, calls int) {
	t.Helper()
	outcomes = map[string]string{}
	for ask.Key, ask.RangeEnd = []byte{0}, []byte{0}; len(ask.Key) > 0; calls++ {
		answer, err := coordv1.NewRecoveryClient(r.Conn).Restore(t.Context(), ask)
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range answer.Keys {
			if outcomes[string(k.Key)] != "" {
				t.Errorf("%q is reported twice", k.Key)
			}
			outcomes[string(k.Key)] = strings.TrimPrefix(k.Outcome.String(), "RESTORE_OUTCOME_")
		}
		ask.Key, ask.BaseRevision = answer.NextKey, answer.BaseRevision
	}
	return outcomes, calls
}

func (r *harness) values(t *testing.T) map[string]string {
	t.Helper()
	all, err := r.Client.Get(t.Context(), "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{}
	for _, kv := range all.Kvs {
		values[string(kv.Key)] = string(kv.Value)
	}
	return values
}

func (r *harness) do(t *testing.T, ops ...clientv3.Op) (revision int64) {
	t.Helper()
	answer, err := r.Client.Txn(t.Context()).Then(ops...).Commit()
	if err != nil {
		t.Fatal(err)
	}
	return answer.Header.Revision
}

// TestRestoreInBatches restores random states whose differences exceed each limit of a transaction and of a read.
func TestRestoreInBatches(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.MaxTxnOps, c.MaxRequestBytes = 16, 300<<10 })
	random := rand.New(rand.NewPCG(1, 2))
	shuffle := func() (revision int64) {
		for first := 0; first < 640; first += 16 {
			var ops []clientv3.Op
			for i := first; i < first+16; i++ {
				key, value := fmt.Sprintf("k%03d", i), fmt.Sprint(random.IntN(2))
				if i%8 == 0 && i < 200 {
					value = strings.Repeat(value, 140<<10)
				}
				ops = append(ops, []clientv3.Op{clientv3.OpPut(key, value), clientv3.OpDelete(key)}[random.IntN(4)/3])
			}
			revision = r.do(t, ops...)
		}
		return revision
	}
	then := shuffle()
	old := r.values(t)
	last := shuffle()
	now, want := r.values(t), map[string]string{}
	for key := range now {
		want[key] = "DELETED"
	}
	for key, value := range old {
		if want[key] = "OVERWRITTEN"; now[key] == "" {
			want[key] = "CREATED"
		} else if now[key] == value {
			delete(want, key)
		}
	}
	if got, _ := r.restoreAll(t, &coordv1.RestoreRequest{Revision: then, DryRun: true}); !maps.Equal(got, want) || r.Store.Revision() != last {
		t.Errorf("a dry run has written %d revisions and reports %v, want %v", r.Store.Revision()-last, got, want)
	}
	got, calls := r.restoreAll(t, &coordv1.RestoreRequest{Revision: then})
	if !maps.Equal(got, want) || !maps.Equal(r.values(t), old) || r.Store.Revision() != last+int64(calls) {
		t.Errorf("%d calls have written %d revisions and report %v, want %v", calls, r.Store.Revision()-last, got, want)
	}
}

func TestRestoreBoundsACallWithoutWrites(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.MaxTxnOps = maxComparedKeys + 1 })
	var ops []clientv3.Op
	for i := range maxComparedKeys + 1 {
		ops = append(ops, clientv3.OpPut(fmt.Sprint(i), ""))
	}
	if got, calls := r.restoreAll(t, &coordv1.RestoreRequest{Revision: r.do(t, ops...)}); len(got) > 0 || calls != 2 {
		t.Errorf("%d calls report %v, want 2 and nothing", calls, got)
	}
}

func TestRestoreSkipsWhatChangedMeanwhile(t *testing.T) {
	r := newHarness(t, nil)
	put, del := clientv3.OpPut, clientv3.OpDelete
	then := r.do(t, put("changed", "old"), put("deleted", "old"), put("created", "old"), put("quiet", "old"), put("mended", "old"))
	base := r.do(t, put("changed", "bad"), put("deleted", "bad"), del("created"), put("quiet", "bad"), put("mended", "bad"), put("extra", "bad"))
	r.do(t, put("changed", "new"), del("deleted"), put("created", "new"), put("mended", "old"), put("extra", "new"), put("later", "new"))
	got, _ := r.restoreAll(t, &coordv1.RestoreRequest{Revision: then, BaseRevision: base})
	if want := map[string]string{"changed": "CONFLICT", "deleted": "CONFLICT", "created": "CONFLICT", "extra": "CONFLICT", "quiet": "OVERWRITTEN"}; !maps.Equal(got, want) {
		t.Errorf("the outcomes are %v, want %v", got, want)
	}
	if got, want := r.values(t), map[string]string{"changed": "new", "created": "new", "extra": "new", "later": "new", "mended": "old", "quiet": "old"}; !maps.Equal(got, want) {
		t.Errorf("the keys are %v, want %v", got, want)
	}
}

func TestRestoreSkipsLeasesAndLargeValues(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.MaxRequestBytes = 1000 })
	lease, err := r.Client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	put, leased := clientv3.OpPut, clientv3.WithLease(lease.ID)
	r.Put(t, "large", strings.Repeat("v", 985))
	then := r.do(t, put("gone", "old", leased), put("then", "old", leased), put("now", "old"), put("same", "old", leased))
	last := r.do(t, clientv3.OpDelete("gone"), put("then", "new"), put("now", "old", leased), put("new", "new", leased), put("large", ""))
	got, _ := r.restoreAll(t, &coordv1.RestoreRequest{Revision: then})
	want := map[string]string{"gone": "LEASED", "then": "LEASED", "now": "LEASED", "new": "LEASED", "large": "TOO_LARGE"}
	if !maps.Equal(got, want) || r.Store.Revision() != last {
		t.Errorf("the restore has written %d revisions and reports %v, want %v", r.Store.Revision()-last, got, want)
	}
}

// TestRestoreSkipsCoordination uses the keys that locksmith and recipes write, with their prefixes and in a namespace.
func TestRestoreSkipsCoordination(t *testing.T) {
	r := newHarness(t, nil)
	for _, prefix := range []string{slots.DefaultPrefix, "team/" + slots.DefaultPrefix, "reboots"} {
		group, err := slots.NewGroup(r.Client, prefix, "web/1")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := group.SetMax(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		if _, err := group.Acquire(t.Context(), slots.Request{ID: "a/b", TakenBy: slots.TakenByAgent}); err != nil {
			t.Fatal(err)
		}
		if err := group.Report(t.Context(), clientv3.NoLease, slots.Status{ID: "a", Hostname: "h", State: "idle"}); err != nil {
			t.Fatal(err)
		}
		for _, leased := range []string{"/agents/", "/present/"} {
			r.do(t, clientv3.OpDelete(prefix+leased, clientv3.WithPrefix()))
		}
		for _, key := range []string{
			"/slots/cluster/require-claims", "/slots/members/1f/2e/web/a", "/canary-hints/web/a",
			"/slots/schedules/web", "/slots/missing/web", "-rollouts/records/web/1f2e3d", "-rollouts/drafts/1f2e3d",
			"-rollouts/targets/1f2e3d/a/h", "/rollouts/1f2e3d/progress/a/h", "/rollouts/1f2e3d/pending/00/a/",
			"/slots/cluster/rollouts-only/web", "-rollouts/records/web/update/1f2e3d", "/rollouts/1f2e3d/packages/00",
		} {
			r.Put(t, prefix+key, "v")
		}
		r.Put(t, prefix+"/notifications/web", `{"told":{"a":["b"]}}`)
		for _, scope := range []*slots.Scope{&group.Scope, slots.NewFleet(r.Client, prefix)} {
			if err := scope.Pause(t.Context(), slots.Pause{By: "me", Reason: "test", Since: time.Now()}); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, namespace := range []string{"", "team", "/team/"} {
		r.Put(t, namespace+recipes.EpochKey, "7")
		for _, prefix := range []string{recipes.DefaultLockPrefix, recipes.DefaultSemaphorePrefix, recipes.DefaultElectionPrefix, recipes.DefaultQueuePrefix,
			recipes.DefaultBarrierPrefix, recipes.DefaultDoubleBarrierPrefix, recipes.DefaultLatchPrefix} {
			r.Put(t, namespace+prefix+"/name/key", "v")
		}
	}
	r.Put(t, "/v2/keys/coreos.com/updateengine/rebootlock/semaphore", "v")
	want := r.values(t)
	settings := []string{"/config/coordd/port", "/config/limit", "/config/locksmith/window", "/coordd.yaml", "/game/slots/1", "/shop/history/2026/1",
		"/shop/machines/a/b/c", "/shop/notifications/ann", "/app/rollouts/1/progress", "/argo-rollouts/config", "/users/ran", "/users/ran/unfinished", "/v2/keys//a"}
	for _, key := range settings {
		r.Put(t, key, "v")
	}
	outcomes, _ := r.restoreAll(t, &coordv1.RestoreRequest{Revision: 1})
	if got := r.values(t); !maps.Equal(got, want) || len(outcomes) != len(want)+len(settings) {
		t.Errorf("the restore reports %v and leaves %q, want %q", outcomes, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

func TestRestoreRepeatsNoJob(t *testing.T) {
	r := newHarness(t, nil)
	session, err := recipes.NewSession(t.Context(), r.Client, &recipes.SessionOptions{TTLSeconds: 3600})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	for _, prefix := range []string{recipes.DefaultLockPrefix, "/shop/jobs"} {
		var runs []int64 // a revision during each run
		run := func() {
			_, err := recipes.NewMutex(session, "bill", &recipes.MutexOptions{Prefix: prefix}).RunOnce(t.Context(), time.Unix(1e9, 0), func(context.Context, *recipes.Hold) error {
				runs = append(runs, r.Store.Revision())
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		run()
		for _, revision := range []int64{runs[0], 1} {
			r.restoreAll(t, &coordv1.RestoreRequest{Revision: revision})
			run()
		}
		if len(runs) != 1 {
			t.Errorf("the job below %s ran %d times", prefix, len(runs))
		}
	}
}

func TestRestoreRefusesWrongRequests(t *testing.T) {
	r := newHarness(t, nil)
	values := func(keys ...string) (all []*coordv1.RestoreValue) {
		for _, key := range keys {
			all = append(all, &coordv1.RestoreValue{Key: []byte(key)})
		}
		return all
	}
	var many []string
	for i := range 3 * maxRestoreValues {
		many = append(many, fmt.Sprintf("%04d", i))
	}
	for name, ask := range map[string]*coordv1.RestoreRequest{
		"nothing":           {},
		"no key":            {Revision: 1},
		"only an end":       {RangeEnd: []byte("b"), Values: values("a")},
		"negative revision": {Key: []byte("a"), Revision: -1},
		"two states":        {Key: []byte("a"), Revision: 1, Values: values("a")},
		"empty key":         {Values: values("")},
		"wrong order":       {Values: values("b", "a")},
		"key twice":         {Values: values("a", "a")},
		"another key":       {Key: []byte("a"), Values: values("b")},
		"behind the range":  {Key: []byte("a"), RangeEnd: []byte("b"), Values: values("b")},
		"too many":          {Values: values(many[:maxRestoreValues+1]...)},
	} {
		if _, err := coordv1.NewRecoveryClient(r.Conn).Restore(t.Context(), ask); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v, want an invalid argument", name, err)
		}
	}
	if encoded, _ := proto.Marshal(&coordv1.RestoreRequest{Values: values(many...)}); r.server.CheckEncoded(encoded, new(coordv1.RestoreRequest)) == nil {
		t.Error("far too many values are decoded")
	}
}
