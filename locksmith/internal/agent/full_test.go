package agent

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/locksmith/slots"
)

// fullStore refuses all puts, like a full etcd.
type fullStore struct{ pb.KVClient }

func (s fullStore) Txn(ctx context.Context, r *pb.TxnRequest, opts ...grpc.CallOption) (*pb.TxnResponse, error) {
	if slices.ContainsFunc(r.Success, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil }) {
		return nil, rpctypes.ErrGRPCNoSpace
	}
	return s.KVClient.Txn(ctx, r, opts...)
}

// fill makes the store full for this world, until free is called.
func (w *world) fill() (free func()) {
	kv := w.client.KV
	w.client.KV = clientv3.NewKVFromKVClient(fullStore{pb.NewKVClient(w.client.ActiveConnection())}, w.client)
	return func() { w.client.KV = kv }
}

// TestFullStoreBeforeTheReboot: a machine that cannot record its reboot stays up, takes its work back and frees the slot.
func TestFullStoreBeforeTheReboot(t *testing.T) {
	inWorld(t, func(w *world) {
		w.steps(Idle, Queued, Holding, Draining)
		w.fill()
		w.steps(GivingUp, BackingOff)
		w.why("space exceeded")
		w.neverRebooted()
		w.phases()
		if want := []string{"before", "after rebooted=false"}; !slices.Equal(w.machine.calls, want) {
			t.Errorf("the calls are %q, want %q", w.machine.calls, want)
		}
	})
}

// TestFullStoreAfterTheReboot: a machine is verified although it can record nothing. It frees its slot only when it is healthy.
func TestFullStoreAfterTheReboot(t *testing.T) {
	for _, then := range []string{"it stays full", "space is freed", "an operator unlocks"} {
		t.Run(then, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting, Gone)
				free := w.fill()
				w.boot()
				w.machine.sick = "no network"
				w.steps(Verifying, Verifying)
				w.phases(slots.Rebooting)
				switch then {
				case "space is freed":
					free()
					w.steps(Verifying, Verifying)
					w.phases(slots.Verifying)
				case "an operator unlocks":
					if err := w.agent.slot().Unlock(t.Context(), "ann", "", time.Now()); err != nil {
						t.Fatal(err)
					}
				}
				w.machine.sick = ""
				w.steps(Idle)
				w.phases()
			})
		})
	}
}

// reconnects restarts the agent with a group that has seen nothing of the store.
func (w *world) reconnects() {
	w.Helper()
	group, err := slots.NewGroup(w.client, "test/"+w.Name(), w.group.Name())
	if err != nil {
		w.Fatal(err)
	}
	w.group = group
	w.restart()
}

// breaksInAFullStore returns when the store has space again, and the agent has yet to report.
func (w *world) breaksInAFullStore() {
	w.Helper()
	free := w.fill()
	defer free()
	w.machine.sick = "nginx is down"
	w.now = w.now.Add(time.Minute)
	w.steps(Idle)
	if err := w.agent.report(w.Context(), w.now); err == nil {
		w.Fatal("the full store has taken the report")
	}
}

func TestMachineThatBreaksInAFullStoreIsDown(t *testing.T) {
	inPair(t, func(one, two *world) {
		one.breaksInAFullStore()
		two.reconnects()
		two.machine.wanted = []string{"libc"}
		two.rebooted(0)
		two.why("one (silent)")
	})
}

func TestNextAgentKnowsThatTheStoreWasFull(t *testing.T) {
	inPair(t, func(one, _ *world) {
		one.breaksInAFullStore()
		one.reconnects()
		one.settle()
		if one.group.Continuity().GapEnd().IsZero() {
			one.Error("the gap has ended with the agent")
		}
	})
}
