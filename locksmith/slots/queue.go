package slots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

func (g *Group) queuePrefix() string { return g.prefix + queues + url.QueryEscape(g.group) + "/" }

// rankPrefix returns the key prefix of the machines with the stage and priority
// of want. The keys sort in queue order: by ascending stage, then by descending
// priority.
func (g *Group) rankPrefix(want Record) string {
	return fmt.Sprintf("%s%02d-%02d/", g.queuePrefix(), want.Stage, MaxPriority-want.Priority)
}

func (g *Group) queueKey(want Record) string { return g.rankPrefix(want) + url.QueryEscape(want.ID) }

// Enqueue adds the machine want.ID to the queue, which is ordered by stage, then priority,
// then arrival. The machine stays there until [Group.AcquireInTurn] or [Group.Leave] removes
// it, or until the lease ends. A machine that is already in the queue keeps its place and
// gets the new lease. Enqueue returns rpctypes.ErrLeaseNotFound if the lease has ended.
func (g *Group) Enqueue(ctx context.Context, lease clientv3.LeaseID, want Record) error {
	if err := want.Check(); err != nil {
		return err
	}
	want.Group, want.Phase = g.group, Waiting
	return g.write(ctx, "enqueue "+want.ID, putJSON(g.queueKey(want), want, clientv3.WithLease(lease)))
}

// Leave removes the machine from the queue, if it is there.
func (g *Group) Leave(ctx context.Context, want Record) error {
	return g.write(ctx, "take "+want.ID+" out of the queue", clientv3.OpDelete(g.queueKey(want)))
}

func (g *Group) write(ctx context.Context, what string, ops ...clientv3.Op) error {
	return g.begin(ctx, what).change(func() ([]clientv3.Op, error) { return ops, nil })
}

// CompareInQueue is negative if a goes before b in a queue.
func CompareInQueue(a, b Record) int {
	return cmp.Or(cmp.Compare(a.Stage, b.Stage), cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Fence, b.Fence))
}

// farAhead limits each read of the machines ahead in the queue. A machine with more of them
// ahead gets no slot, even if none of them can get one.
const farAhead = 64

// ahead returns the reads of the machines ahead in the queue: those of better ranks, and those of the
// same rank that came earlier. It returns nil if the machine is not in the queue.
func (g *Group) ahead(t *task, want Record) ([]clientv3.Op, error) {
	at, err := t.get(g.queueKey(want))
	if at == nil {
		return nil, err
	}
	return []clientv3.Op{
		clientv3.OpGet(g.queuePrefix(), clientv3.WithRange(g.rankPrefix(want)), clientv3.WithLimit(farAhead)),
		clientv3.OpGet(g.rankPrefix(want), clientv3.WithPrefix(), clientv3.WithMaxCreateRev(at.CreateRevision-1),
			clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend), clientv3.WithLimit(farAhead)),
	}, nil
}

// Waiter is a machine that waits for its turn. Its place in the queue and its status have the lease
// of a session, and end with it. Only one goroutine may use a Waiter.
type Waiter struct {
	Group   *Group
	Options *recipes.SessionOptions // may be nil
	// Foreign returns why a slot with the machine's id belongs to an operator, to another
	// program or to a machine with the same id. It returns "" for the waiter's own slot.
	Foreign func(Record) string

	InDoubt bool             // an attempt got no answer: the machine may have a slot
	Session *recipes.Session // nil: there is none yet, or it has ended
	told    *Status          // what the store has under that lease
}

// withLease runs writes under the lease of the session. It starts a new session if needed.
func (w *Waiter) withLease(ctx context.Context, write func(clientv3.LeaseID) error) (err error) {
	if w.Session == nil || w.Session.Valid() != nil {
		w.Detach()
		if w.Session, err = recipes.NewSession(ctx, w.Group.client, w.Options); err != nil {
			return err
		}
	}
	if err = write(w.Session.Lease()); errors.Is(err, rpctypes.ErrLeaseNotFound) {
		w.Detach()
	}
	return err
}

// Detach ends the session in this process. Its keys remain until the lease expires.
func (w *Waiter) Detach() {
	if w.Session != nil {
		w.Session.Detach()
	}
	w.Session, w.told = nil, nil
}

// Report is [Group.Report].
func (w *Waiter) Report(ctx context.Context, s Status) error {
	err := w.withLease(ctx, func(lease clientv3.LeaseID) error { return w.Group.Report(ctx, lease, s) })
	if err == nil {
		w.told = &s
	}
	return err
}

// HasReported reports whether the store has this status, as far as the waiter knows.
func (w *Waiter) HasReported(s Status) bool {
	return reflect.DeepEqual(&s, w.told) && w.Session.Valid() == nil
}

// Acquire is [Group.AcquireInTurn] that first adds the machine to the queue if needed. While
// there is a foreign slot, the machine gets no other, and is not in the queue.
func (w *Waiter) Acquire(ctx context.Context, want Record, now time.Time) (slot *Slot, err error) {
	err = w.withLease(ctx, func(lease clientv3.LeaseID) error {
		if slot, err = w.Group.AcquireInTurn(ctx, want, now); errors.Is(err, ErrNotQueued) {
			if err := w.Group.Enqueue(ctx, lease, want); err != nil {
				return err
			}
			slot, err = w.Group.AcquireInTurn(ctx, want, now)
		}
		w.InDoubt = err != nil && (w.InDoubt || !errors.Is(err, ErrRefused) && !errors.Is(err, ErrNotQueued))
		return err
	})
	if err != nil {
		return nil, err
	}
	if why := w.Foreign(slot.Record); why != "" {
		return nil, refuse(RefusedQueue, "%s", why)
	}
	return slot, nil
}

// Leave removes the machine from the queue. After that no grant can follow, so
// Leave also releases a slot that was granted without an answer.
func (w *Waiter) Leave(ctx context.Context, want Record) error {
	if err := w.Group.Leave(ctx, want); err != nil || !w.InDoubt {
		return err
	}
	slot, err := w.Group.Find(ctx, want.ID)
	if err == nil && slot.Record.Phase == Held && w.Foreign(slot.Record) == "" {
		err = slot.Release(ctx)
	}
	w.InDoubt = UnlessEnded(err) != nil
	return UnlessEnded(err)
}
