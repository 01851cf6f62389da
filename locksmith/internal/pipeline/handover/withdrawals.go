package handover

import (
	"context"
	"errors"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
)

// Timeout limits [Withdrawals.Renew]. A service that needs longer to stop goes on stopping, and a later attempt finds it moved.
const Timeout = standby.WithdrawTimeout

// Withdrawals keep a machine out of the elections of its services. Only one goroutine may use them.
type Withdrawals struct {
	open map[string]*standby.Withdrawal // by unit
}

// Renew withdraws each candidate, and returns when the services that it led have stopped. It asks all of them again each time,
// because a candidate forgets its withdrawals when it restarts. After a refusal, those before it stay withdrawn until Resume.
func (w *Withdrawals) Renew(ctx context.Context, c Candidates, purpose standby.Purpose) Verdict {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	return c.each(func(unit string) (standby.Status, error) {
		next, err := c.dir.Withdraw(ctx, unit, purpose)
		if needed, ok := errors.AsType[*standby.NeededError](err); ok {
			return needed.Status, nil
		}
		if err != nil {
			return standby.Status{}, err
		}
		w.resume(ctx, unit) // only now, so that they overlap
		if w.open == nil {
			w.open = map[string]*standby.Withdrawal{}
		}
		w.open[unit] = next
		return next.Status, nil
	})
}

// Resume makes the machine a candidate again, even if ctx has ended.
func (w *Withdrawals) Resume(ctx context.Context) {
	for unit := range w.open {
		w.resume(context.WithoutCancel(ctx), unit)
	}
}

func (w *Withdrawals) resume(ctx context.Context, unit string) {
	if old := w.open[unit]; old != nil {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		_ = old.Resume(ctx) // without an answer, the withdrawal has ended with its candidate, or ends in a minute
		delete(w.open, unit)
	}
}

// Close lets the withdrawals end in a minute. By then the machine is down, or the next agent has renewed them.
func (w *Withdrawals) Close() {
	for _, open := range w.open {
		open.Close()
	}
	w.open = nil
}
