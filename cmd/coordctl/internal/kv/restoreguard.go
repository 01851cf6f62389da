package kv

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

const restoreCheckInterval = 10 * time.Second

var errRestored = errors.New("the cluster was restored from a backup")

// restoreGuard ends a watch after a restore that has not raised the revision, or not far enough. etcd's client would resume
// the watch at its old revision, and so skip all changes until the restored store gets there. Nor does any event report the
// changes that the restore has undone.
//
// A restore stops all members and raises the epoch. An operator may also raise the epoch of a running cluster, so a new
// epoch counts only if the client has lost its connections since the last check. For users who may not read the epoch,
// the guard also looks for a lower revision or another cluster ID, which not every restore shows.
type restoreGuard struct {
	// ctx is for the watch. After a restore, it ends with the cause errRestored.
	ctx  context.Context
	stop context.CancelCauseFunc

	reached atomic.Int64 // the highest revision that the store is known to have had
	outages atomic.Int64 // how often the client has lost its connections to all members

	// These are owned by check.
	last        *storeState // nil before the first check
	epochDenied bool
}

// storeState is what one check has read.
type storeState struct {
	cluster uint64
	epoch   string // "" if there is none, or the user may not read it
	outages int64  // before the check began
}

// guardAgainstRestore starts a guard for a watch that includes key. The caller stops it.
func guardAgainstRestore(r cli.Request, key string) *restoreGuard {
	g := new(restoreGuard)
	g.ctx, g.stop = context.WithCancelCause(r.Ctx)
	r.Ctx = g.ctx

	go g.countOutages(r.ActiveConnection())
	go retry.Until(g.ctx, restoreCheckInterval, func() (done bool) {
		err := r.Timed(func(r cli.Request) error { return g.check(r, key) })
		if errors.Is(err, errRestored) { // the watch reports other errors itself
			g.stop(err)
		}
		return false
	})
	return g
}

func (g *restoreGuard) countOutages(conn *grpc.ClientConn) {
	for state := conn.GetState(); conn.WaitForStateChange(g.ctx, state); state = conn.GetState() {
		if state == connectivity.Ready {
			g.outages.Add(1)
		}
	}
}

// saw notes the revision of a response.
func (g *restoreGuard) saw(revision int64) {
	for known := g.reached.Load(); known < revision && !g.reached.CompareAndSwap(known, revision); {
		known = g.reached.Load()
	}
}

// checkCompacted notes a restore if that is why the server has ended a watch of key as compacted. Unlike a compaction, a restore
// leaves the revisions before the reported one readable.
func (g *restoreGuard) checkCompacted(r cli.Request, key string, compactRevision int64) {
	if compactRevision == 0 {
		return
	}

	err := r.Timed(func(r cli.Request) error {
		return cli.ErrorOf(r.Get(r.Ctx, key, clientv3.WithRev(compactRevision-1), clientv3.WithCountOnly()))
	})
	if err == nil {
		g.stop(errRestored)
	}
}

func (g *restoreGuard) isRestored() bool { return errors.Is(context.Cause(g.ctx), errRestored) }

// check returns errRestored if the store was restored since the last check.
func (g *restoreGuard) check(r cli.Request, key string) error {
	reached, outages := g.reached.Load(), g.outages.Load()
	response, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return r.Get(ctx, key, clientv3.WithCountOnly())
	})
	if err != nil {
		return err
	}
	if response.Header.GetRevision() < reached {
		return errRestored
	}
	g.saw(response.Header.GetRevision())

	now := &storeState{cluster: response.Header.GetClusterId(), outages: outages}
	if now.epoch, err = g.readEpoch(r); err != nil {
		return err
	}

	if last := g.last; last != nil {
		hadOutage := g.outages.Load() != last.outages
		if now.cluster != last.cluster || (hadOutage && now.epoch != last.epoch) {
			return errRestored
		}
	}
	g.last = now
	return nil
}

// readEpoch returns "" if the user may not read the epoch. After one refusal, it does not ask again.
//
// It reads a range that has only that key. A request for the key itself would make a new single member write an epoch, and a
// watch must not cause events.
func (g *restoreGuard) readEpoch(r cli.Request) (string, error) {
	if g.epochDenied {
		return "", nil
	}

	response, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return r.Get(ctx, recipes.EpochKey, clientv3.WithRange(recipes.EpochKey+"\x00"))
	})
	if storeerr.KindOf(err) == storeerr.Denied {
		g.epochDenied = true
		return "", nil
	}
	if err != nil || len(response.Kvs) == 0 {
		return "", err
	}
	return string(response.Kvs[0].Value), nil
}
