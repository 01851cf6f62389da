package databases

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

type fencedWork = func(context.Context, fence.Token) error

// waysToHold has the calls that give a program a context and a token.
var waysToHold = map[string]func(context.Context, *clientv3.Client, fencedWork) error{
	"WithLock": func(ctx context.Context, c *clientv3.Client, work fencedWork) error {
		return recipes.WithLock(ctx, c, "account", work)
	},
	"WithSemaphore": func(ctx context.Context, c *clientv3.Client, work fencedWork) error {
		return recipes.WithSemaphore(ctx, c, "accounts", 2, work)
	},
	"Lead": func(ctx context.Context, c *clientv3.Client, work fencedWork) error {
		return recipes.Lead(ctx, c, "teller", "", work)
	},
	"Mutex.Lock": func(ctx context.Context, c *clientv3.Client, work fencedWork) error {
		session := must.Get(recipes.NewSession(ctx, c, nil))
		defer session.Detach()

		hold := must.Get(recipes.NewMutex(session, "account", nil).Lock(ctx))
		return work(hold.Context(), hold.Token())
	},
}

// A successor that has read and rolled back leaves no mark, so only the hold itself can tell that it has ended.
func TestGoRefusesAHoldThatHasEnded(t *testing.T) {
	for name, hold := range waysToHold {
		t.Run(name, func(t *testing.T) {
			onEach(t, func(t *testing.T, db database) {
				client := harness.NewClient(t, harness.StartCluster(t, 1).Members[0].ClientURL)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()

				hasRun := false
				_ = hold(ctx, client, func(held context.Context, token fence.Token) error {
					defer stop() // Lead would campaign again
					hasRun = true
					guard := db.guard(token.Fields().Resource, token.Fields().Slot)
					insert := func(tx *sql.Tx) error { return write(t.Context(), tx, token) }
					testenv.Must(t, guard.Do(held, token, insert))

					for _, lease := range must.Get(client.Leases(ctx)).Leases {
						must.Get(client.Revoke(ctx, lease.ID))
					}
					<-held.Done()

					// After a pause, the cancellation can come later than the transaction.
					late := context.WithoutCancel(held)
					if err := guard.Do(late, token, insert); !isLoss(err) {
						t.Errorf("Do returns %v, want the loss", err)
					}

					tx := must.Get(db.BeginTx(late, nil))
					if err := guard.Admit(late, tx, token); !isLoss(err) {
						t.Errorf("Admit returns %v, want the loss", err)
					}
					return tx.Rollback()
				})

				if rows := len(written(t, db)); !hasRun || rows != 1 {
					t.Errorf("the holder has written %d rows, want only the one before the loss", rows)
				}
			})
		})
	}
}

func isLoss(err error) bool {
	_, is := errors.AsType[*recipes.LostError](err)
	return is
}
