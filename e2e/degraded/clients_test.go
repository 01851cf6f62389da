//go:build long

package degraded

import (
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// These are the clients of a row. Each function returns when its client has begun its work.

// keepWriting makes a disk that hangs matter.
func keepWriting(ctx context.Context, client *clientv3.Client) {
	for retry.Sleep(ctx, 200*time.Millisecond) {
		_, _ = client.Put(ctx, "written", "") // it may fail while the leader changes
	}
}

// keepLease renews a lease with etcd's client. The client must not give it up, and the store must still have it at the end.
func keepLease(t *experiment.T, client *clientv3.Client, end <-chan struct{}) outcome {
	lease := must.Get(client.Grant(t, *ttlSeconds)).ID
	renewals := must.Get(client.KeepAlive(t, lease))
	return begin(t, func(t *experiment.T) {
		for {
			select {
			case _, alive := <-renewals:
				if !alive {
					t.Fatalf("the client has given up its lease")
				}
			case <-end:
				_, err := client.KeepAliveOnce(t, lease)
				experiment.Step("renew at the end", err)
				return
			}
		}
	})
}

// holdInMember holds a lock of coord.v1, and releases it at the end. The stream must last until then.
func holdInMember(t *experiment.T, client *clientv3.Client, name string, end <-chan struct{}) outcome {
	stream := must.Get(coordv1.NewLocksClient(client.ActiveConnection()).Acquire(t, &coordv1.LockRequest{Name: name, TtlSeconds: *ttlSeconds}))
	var granted *coordv1.Granted
	for granted == nil {
		granted = must.Get(stream.Recv()).GetGranted()
	}
	return begin(t, func(t *experiment.T) {
		receive(t, end)
		released := must.Get(coordv1.NewHoldsClient(client.ActiveConnection()).Release(t, &coordv1.ReleaseRequest{Token: granted.Token}))
		if err := endOf(stream.Recv); !released.Released || !errors.Is(err, io.EOF) {
			t.Fatalf("the hold was lost before its release: %v", err)
		}
	})
}

// endOf returns the error that ends a stream.
func endOf(recv func() (*coordv1.HoldEvent, error)) error {
	for {
		if _, err := recv(); err != nil {
			return err
		}
	}
}

// waitInMember waits for a lock of coord.v1 that is never free. A degraded member must send the caller elsewhere.
func waitInMember(t *experiment.T, client *clientv3.Client, name string) outcome {
	const longerThanTheTest = 3600
	locks, request := coordv1.NewLocksClient(client.ActiveConnection()), &coordv1.LockRequest{Name: name, TtlSeconds: longerThanTheTest}
	for holder := must.Get(locks.Acquire(t, request)); must.Get(holder.Recv()).GetGranted() == nil; {
	}
	waiter := must.Get(locks.Acquire(t, request))
	must.Get(waiter.Recv())
	return begin(t, func(t *experiment.T) {
		if err := endOf(waiter.Recv); status.Code(err) != codes.Unavailable {
			t.Fatalf("the stream ended with %v, want Unavailable", err)
		}
	})
}

// leaveMember holds a lock of coord.v1. A degraded member would not see that it is broken, so it must end the stream.
func leaveMember(t *experiment.T, client *clientv3.Client, name string) outcome {
	request := &coordv1.LockRequest{Name: name, TtlSeconds: *ttlSeconds}
	holder := must.Get(coordv1.NewLocksClient(client.ActiveConnection()).Acquire(t, request))
	for must.Get(holder.Recv()).GetGranted() == nil {
	}
	return begin(t, func(t *experiment.T) {
		if err := endOf(holder.Recv); status.Code(err) != codes.Unavailable && status.Code(err) != codes.Aborted {
			t.Fatalf("the stream ended with %v, want Unavailable, or Aborted at the end of the session", err)
		}
	})
}

// waitForTurn waits in a queue that never moves. A degraded member must return without a turn.
func waitForTurn(t *experiment.T, client *clientv3.Client, name string) outcome {
	queue := "queue/" + name + "/"
	must.Get(client.Put(t, queue+"first", ""))
	key := []byte(queue + "second")
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	request := &coordv1.EnterRequest{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put}}, Queue: []byte(queue), Key: key, WaitMs: uint32(time.Hour.Milliseconds())}
	return begin(t, func(t *experiment.T) {
		if entered := must.Get(coordv1.NewTurnsClient(client.ActiveConnection()).Enter(t, request)); entered.Turn != nil {
			t.Fatalf("it got a turn behind another key")
		}
	})
}

// useRecipes starts a program that holds a lock, leads, and runs a job, and a second one that waits for all three. At the end,
// the first one finishes. The second one must get the lock and the leadership, and must not run the job again.
func useRecipes(t *experiment.T, r *fixture, create newClient, name string, end <-chan struct{}) outcome {
	newSession := func() *recipes.Session {
		s := must.Get(recipes.NewSession(t, r.connectWith(t, create, r.members...), &recipes.SessionOptions{TTLSeconds: *ttlSeconds}))
		t.Cleanup(func() { go s.Detach() })
		return s
	}
	first, second, idle, due := newSession(), newSession(), newSession(), time.Now()
	hold := must.Get(recipes.NewMutex(first, name, nil).Lock(t))
	leadership := must.Get(recipes.NewElection(first, name, nil).Campaign(t, "first"))
	running := make(chan struct{})
	job := begin(t, func(t *experiment.T) {
		ran := must.Get(recipes.NewMutex(first, name+"-job", nil).RunOnce(t, due, func(ctx context.Context, _ *recipes.Hold) error {
			close(running)
			receive(t, end)
			return context.Cause(ctx)
		}))
		if !ran {
			t.Fatalf("it did not run")
		}
	})
	receive(t, running)

	// A successor counts only if the first program was allowed to finish.
	afterEnd := func(t *experiment.T) {
		select {
		case <-end:
		default:
			t.Fatalf("it took over from a program that still works")
		}
	}
	steps := map[string]outcome{
		"RunOnce": job,
		"Unlock": begin(t, func(t *experiment.T) {
			receive(t, end)
			t.Check(hold.Unlock(t))
		}),
		"Resign": begin(t, func(t *experiment.T) {
			receive(t, end)
			t.Check(leadership.Resign(t))
		}),
		"Close of an idle session": begin(t, func(t *experiment.T) {
			receive(t, end)
			t.Check(idle.Close())
		}),
		"the second RunOnce": begin(t, func(t *experiment.T) {
			if must.Get(recipes.NewMutex(second, name+"-job", nil).RunOnce(t, due, func(context.Context, *recipes.Hold) error { return nil })) {
				t.Fatalf("the job ran twice")
			}
		}),
		"the waiter": begin(t, func(t *experiment.T) {
			must.Get(recipes.NewMutex(second, name, nil).Lock(t))
			afterEnd(t)
		}),
		"the candidate": begin(t, func(t *experiment.T) {
			must.Get(recipes.NewElection(second, name, nil).Campaign(t, "second"))
			afterEnd(t)
		}),
	}
	return begin(t, func(t *experiment.T) {
		receive(t, end)
		for name, step := range steps {
			experiment.Step(name, receive(t, step))
		}
		for _, s := range []*recipes.Session{first, second} {
			experiment.Step("the session", s.Valid())
			experiment.Step("Close", s.Close())
		}
	})
}
