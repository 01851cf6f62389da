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

var errRestored = errors.New("the cluster was restored from a backup")

// restoreGuard ends a watch after a restore. etcd's client would resume the watch at its old revision, and so skip all
// changes until the restored store gets there. Nor does any event report the changes that the restore has undone.
type restoreGuard struct {
	// ctx is for the watch. After a restore, it ends with the cause errRestored.
	ctx  context.Context
	stop context.CancelCauseFunc

	reached atomic.Int64 // the highest revision that the store is known to have had

	// These are owned by check.
	last        storeState // zero before the first check
	epochDenied bool
}

// storeState is what one check has read.
type storeState struct {
	cluster       uint64
	revision      int64
	epochRevision int64 // of the last change of the epoch, read after revision; 0 if there was none, or the user may not read it
}

// contradicts reports whether s cannot follow from an earlier state without a restore. The revision alone does not tell,
// because a busy store soon passes its old one. A new epoch alone does not either, because an operator may raise it at any
// time. But only a restore puts that change at a revision that the store has had before.
func (s storeState) contradicts(earlier storeState) bool {
	if earlier == (storeState{}) {
		return false
	}
	epochIsBackdated := s.epochRevision != earlier.epochRevision && s.epochRevision <= earlier.revision
	return s.cluster != earlier.cluster || epochIsBackdated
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

// check returns errRestored if the revision has gone back, or the store contradicts the last check.
func (g *restoreGuard) check(r cli.Request, key string) error {
	reached := g.reached.Load()
	response, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return r.Get(ctx, key, clientv3.WithCountOnly())
	})
	if err != nil {
		return err
	}
	now := storeState{cluster: response.Header.GetClusterId(), revision: response.Header.GetRevision(), epochRevision: g.last.epochRevision}
	if now.revision < reached {
		return errRestored
	}
	g.saw(now.revision)

	if !g.epochDenied {
		switch _, epochRevision, err := recipes.ReadEpoch(r.Ctx, r.Client); {
		case storeerr.KindOf(err) == storeerr.Denied:
			g.epochDenied = true
		case err != nil:
			return err
		default:
			now.epochRevision = epochRevision
		}
	}

	if now.contradicts(g.last) {
		return errRestored
	}
	g.last = now
	return nil
}
