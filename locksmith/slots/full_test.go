package slots

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

func raiseNoSpace(t *testing.T, c *clientv3.Client) {
	t.Helper()
	testenv.KeepAlarms(t, c.ActiveConnection())
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
	if _, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), alarm); err != nil {
		t.Fatal(err)
	}
}

func limitToOneByte(t *testing.T, c *clientv3.Client) {
	t.Helper()
	limit := &coordv1.LimitRequest{Prefix: []byte(DefaultPrefix), MaxBytes: new(int64(1))}
	if _, err := coordv1.NewSpaceClient(c.ActiveConnection()).Limit(t.Context(), limit); err != nil {
		t.Fatal(err)
	}
}

// rebooting returns a group with a free slot, and the slots of machines that are down.
func rebooting(t *testing.T, c *clientv3.Client, ids ...string) (*Group, map[string]*Slot) {
	t.Helper()
	g, held := newGroup(t, c, DefaultGroup), map[string]*Slot{}
	if _, err := g.SetMax(t.Context(), len(ids)+1); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		held[id] = acquire(t, g, id)
		if err := held[id].SetPhase(t.Context(), Rebooting, "boot-1", ""); err != nil {
			t.Fatal(err)
		}
	}
	return g, held
}

// TestWithoutSpace: on coordd no reboot begins, but every ending and every brake is recorded.
func TestWithoutSpace(t *testing.T) {
	for name, fill := range map[string]func(*testing.T, *clientv3.Client){"full store": raiseNoSpace, "limit": limitToOneByte} {
		t.Run(name, func(t *testing.T) {
			ctx, client := t.Context(), newClient(t, coorddtest.Start(t))
			g, held := rebooting(t, client, "good", "bad", "stays", "v2")
			fill(t, client)
			if _, err := g.Acquire(ctx, Request{ID: "next"}); !coordv1.LacksSpace(err) {
				t.Errorf("a grant: %v, want a refusal for space", err)
			}
			_, _, grantErr := Semaphores{client}.Swap(ctx, "", 0, `{"max": 5, "holders": ["good", "bad", "stays", "v2", "next"]}`)
			if !coordv1.LacksSpace(grantErr) {
				t.Errorf("a grant through the v2 API: %v, want a refusal for space", grantErr)
			}
			if err := held["stays"].SetPhase(ctx, Held, "boot-1", "the reboot was refused"); err != nil {
				t.Error(err)
			}
			if err := held["stays"].SetPhase(ctx, Rebooting, "boot-1", "again"); !coordv1.LacksSpace(err) {
				t.Errorf("a reboot: %v, want a refusal for space", err)
			}
			if err := held["stays"].Undo(ctx, "a hook has failed"); err != nil {
				t.Error(err)
			}
			// A limit lets Redo through, because the record shrinks.
			if err := errors.Join(held["stays"].Redo(ctx), held["stays"].SetPhase(ctx, Draining, "boot-1", "again")); !coordv1.LacksSpace(err) {
				t.Errorf("another drain: %v, want a refusal for space", err)
			}
			for what, loosen := range map[string]func(*Policy){
				"more slots":   func(p *Policy) { *p.Max++ },
				"no breaker":   func(p *Policy) { p.Breaker = new(0) },
				"a time limit": func(p *Policy) { p.DeadHolder, p.DeadAfterSeconds = ReleaseAfter, 60 },
			} {
				if _, _, err := g.ChangePolicy(ctx, func(p *Policy) { loosen(p); p.SoakSeconds = 3600 }); !coordv1.LacksSpace(err) {
					t.Errorf("a policy with %s: %v, want a refusal for space", what, err)
				}
			}
			if _, _, err := g.ChangePolicy(ctx, func(p *Policy) { p.PerZone, p.SoakSeconds = 9, 1 }); err != nil {
				t.Errorf("a stricter policy: %v", err)
			}
			_, _, swapErr := Semaphores{client}.Swap(ctx, "", 0, `{"max": 5, "holders": ["good", "bad", "stays"]}`)
			_, _, policyErr := g.Fleet.ChangePolicy(ctx, func(p *Policy) { p.Max = new(0) })
			err := errors.Join(swapErr, policyErr,
				held["good"].SetPhase(ctx, Back, "boot-2", ""), held["good"].SetPhase(ctx, Verifying, "boot-2", ""), held["good"].ReleaseReturned(ctx, noon),
				held["bad"].Fail(ctx, "no network", noon), held["bad"].Unlock(ctx, "ann", "", noon), g.ReturnWithoutSlot(ctx, Request{ID: "bad"}, noon),
				held["stays"].Release(ctx), g.Pause(ctx, Pause{By: "ann", Since: noon}))
			if err != nil {
				t.Fatal(err)
			}
			events, err := g.History(ctx, 8)
			var kinds []string
			for _, e := range events {
				kinds = append(kinds, string(e.Kind))
			}
			if want := "unlocked back returned failed unlocked returned released paused"; err != nil || strings.Join(kinds, " ") != want {
				t.Errorf("the history ends with %q, %v; want %q", kinds, err, want)
			}
			if state, err := g.State(ctx); err != nil || len(state.Holders) > 0 || state.Pause == nil {
				t.Errorf("the state is %+v, %v; want a pause and no holder", state, err)
			}
		})
	}
}

// TestFullEtcd: etcd has no reserve, so a release only deletes the slot.
func TestFullEtcd(t *testing.T) {
	ctx, client := t.Context(), newClient(t, startEtcd(t))
	g, held := rebooting(t, client, "good", "bad")
	raiseNoSpace(t, client)
	if _, err := g.Acquire(ctx, Request{ID: "next"}); !coordv1.LacksSpace(err) {
		t.Errorf("a grant: %v, want a refusal for space", err)
	}
	if err := g.Pause(ctx, Pause{Since: noon}); !coordv1.LacksSpace(err) {
		t.Errorf("a pause that cannot be stored: %v, want a refusal for space", err)
	}
	if err := errors.Join(held["good"].ReleaseReturned(ctx, noon), held["bad"].Unlock(ctx, "ann", "", noon)); err != nil {
		t.Fatal(err)
	}
	if state, err := g.State(ctx); err != nil || len(state.Holders) > 0 {
		t.Errorf("the state is %+v, %v; want no holder", state, err)
	}
}

// TestEveryThirdRequestHangs is a frozen member of three, which the client asks in turn. A return takes three requests, so
// its commit would meet that member each time if the reads were repeated too.
func TestEveryThirdRequestHangs(t *testing.T) {
	endpoint := coorddtest.Start(t)
	_, held := rebooting(t, newClient(t, endpoint), "a")
	var requests atomic.Int32
	frozen := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
		cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		n := requests.Add(1)
		if n%3 != 0 {
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		if <-ctx.Done(); errors.Is(ctx.Err(), context.DeadlineExceeded) && requests.Load() == n {
			t.Error("a request waited for its timeout, and no copy was sent")
		}
		return ctx.Err()
	})
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint, endpoint, endpoint}, DialOptions: []grpc.DialOption{frozen}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := (&Slot{Record: held["a"].Record, group: newGroup(t, client, DefaultGroup)}).ReleaseReturned(ctx, noon); err != nil {
		t.Error(err)
	}
}
