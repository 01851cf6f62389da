package webapi

import (
	"context"
	"net/http"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

const minPlanInterval = 500 * time.Millisecond // at least, between two plans of a stream: many changes give one plan

// watch sends the plan of a group now and after each change, until the client or the member ends the stream. It only
// returns errors from before the first plan; it sends later ones to the client.
func (h *Handler) watch(ctx context.Context, w http.ResponseWriter, q *request) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.Client.Ctx(), cancel)()
	shown := "" // digest of the last plan that was sent
	for err == nil {
		err = h.next(ctx, w, q, &shown)
	}
	if ctx.Err() == nil && shown == "" {
		return err
	}
	if ctx.Err() == nil {
		_ = h.send(w, encode(map[string]apiError{"error": apiErrorOf(err)}))
	}
	return nil
}

// next sends the plan if it has changed since shown, and returns after the next change.
func (h *Handler) next(ctx context.Context, w http.ResponseWriter, q *request, shown *string) error {
	changed, stop, err := h.Changed(slots.DefaultPrefix) // with the rollouts; before the plan is read, so that no change is missed
	if err != nil {
		return err
	}
	defer stop()
	intervalOver := time.After(minPlanInterval)
	var digest string
	err = h.respond(ctx, w, func(ctx context.Context) (any, error) {
		p, err := q.reports().Plan(ctx, q.in)
		if err != nil {
			return nil, err
		}
		digest = p.Digest()
		if digest == *shown {
			return nil, nil
		}
		return p, nil
	})
	if err != nil {
		return err
	}
	*shown = digest
	_ = http.NewResponseController(w).Flush() // an error means that the client has gone
	select {
	case <-changed:
	case <-ctx.Done():
	}
	select {
	case <-intervalOver:
	case <-ctx.Done():
	}
	return ctx.Err()
}
