package kv

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

const restoreCheckInterval = 10 * time.Second

var errRestored = errors.New("the cluster was restored from a backup, or its epoch was raised")

// restoreGuard ends a watch after a restore. etcd's client would resume the watch at its old revision, and so skip all
// changes until the restored store gets there. Nor does any event report the changes that the restore has undone.
type restoreGuard struct {
	// ctx is for the watch. After a restore, it ends with the cause errRestored.
	ctx  context.Context
	stop context.CancelCauseFunc

	reached atomic.Int64 // the highest revision that the store is known to have had

	// These are owned by check.
	epoch       *uint64 // nil until it is read
	epochDenied bool
}

// guardAgainstRestore starts a guard for a watch that includes key. The caller stops it.
func guardAgainstRestore(r cli.Request, key string) *restoreGuard {
	g := new(restoreGuard)
	g.ctx, g.stop = context.WithCancelCause(r.Ctx)
	r.Ctx = g.ctx

	go retry.Until(g.ctx, restoreCheckInterval, func() (done bool) {
		err := r.Timed(func(r cli.Request) error { return g.check(r, key) })
		if errors.Is(err, errRestored) { // the watch reports other errors itself
			g.stop(err)
		}
		return false
	})
	return g
}

// saw notes the revision of a response.
func (g *restoreGuard) saw(revision int64) {
	for known := g.reached.Load(); known < revision && !g.reached.CompareAndSwap(known, revision); {
		known = g.reached.Load()
	}
}

func (g *restoreGuard) isRestored() bool { return errors.Is(context.Cause(g.ctx), errRestored) }

// check returns errRestored if the revision has gone back, or the epoch has changed. It needs both: a busy store soon passes
// its old revision, and some users may not read the epoch.
func (g *restoreGuard) check(r cli.Request, key string) error {
	reached := g.reached.Load()
	now, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return r.Get(ctx, key, clientv3.WithCountOnly())
	})
	if err != nil {
		return err
	}
	if now.Header.GetRevision() < reached {
		return errRestored
	}
	g.saw(now.Header.GetRevision())

	if g.epochDenied {
		return nil
	}
	epoch, _, err := recipes.ReadEpoch(r.Ctx, r.Client)
	if err != nil {
		g.epochDenied = storeerr.KindOf(err) == storeerr.Denied
		return err
	}
	if g.epoch != nil && *g.epoch != epoch {
		return errRestored
	}
	g.epoch = &epoch
	return nil
}
