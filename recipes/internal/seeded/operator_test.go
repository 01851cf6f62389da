package seeded

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// operator is the name of the client that takes things away from programs.
const operator = "operator"

// waiterKey matches the key of a position in a queue, in the layout of recipes.
var waiterKey = regexp.MustCompile(`/q/([rw]/)?[0-9a-f]{32}$`)

// operate breaks holders and waiters, and revokes leases, until ctx ends.
func (w *world) operate(ctx context.Context, d random) {
	for w.sleep(ctx, d.upTo(8*time.Second)) {
		waiters := slices.DeleteFunc(slices.Sorted(maps.Keys(w.store.Now)), func(key string) bool { return !waiterKey.MatchString(key) })
		switch choice := d.IntN(3); {
		case choice == 0 && len(w.holds) > 0:
			w.breakPlace(pick(d, w.holds...).key)
		case choice == 1 && len(waiters) > 0:
			key := pick(d, waiters...)
			w.breakPlace(keyID{key, w.store.Now[key].CreateRevision})
		case choice == 2 && len(w.holds) > 0:
			lease := pick(d, w.holds...).lease
			_ = w.tryOnce(func(ctx context.Context) error { // the checkers see whether it was applied
				_, err := w.operator.Revoke(ctx, lease)
				return err
			})
		}
	}
}

func (w *world) breakPlace(key keyID) {
	err := w.tryOnce(func(ctx context.Context) error {
		return admin.Break(ctx, w.operator, key.name, key.created, recipes.Holder{Identity: operator})
	})
	w.checkBreak(key, err)
}

func (w *world) checkBreak(key keyID, err error) {
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) && strings.HasPrefix(key.name, "/coordd/") {
		w.fail("Break of %s was denied to the operator", key.name)
	}
	if (err == nil || errors.Is(err, recipes.ErrKeyDeleted)) && w.store.Now[key.name].GetCreateRevision() == key.created {
		w.fail("Break returned %v, but %s is still there", err, key.name)
	}
}

// tryOnce runs a call that does not repeat its requests, and so may fail at any degraded member.
func (w *world) tryOnce(f func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(w.ctx, 2*time.Second)
	defer cancel()
	w.outside(func() { err = f(ctx) })
	return err
}
