package webapi

import (
	"context"
	"net/http"
	"time"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/retry"
)

// This file has the routes that keep their response open, and send a line of JSON after each change, so that clients need not poll.

const changeDelay = 250 * time.Millisecond // between a change and its line: a burst of writes gives one line

// watch sends the plan of a group now, and whenever it has changed.
func (h *Handler) watch(ctx context.Context, w http.ResponseWriter, q *request) error {
	var shown string     // digest of the last plan that was sent
	var rest report.Rest // the longer a plan takes to read, the longer the pause after it
	var rested time.Time // when that pause ends
	read := func(ctx context.Context) (any, error) {
		began := time.Now()
		p, err := q.reports().Plan(ctx, q.in)
		if err != nil {
			return nil, err
		}

		digest := p.Digest()
		rested = time.Now().Add(rest.After(time.Since(began)))
		if digest == shown {
			return nil, nil
		}
		shown = digest
		return p, nil
	}
	return h.stream(ctx, w, read, func() time.Duration { return time.Until(rested) })
}

// changes sends the revision of the store now, and after each change. It does not read the fleet.
func (h *Handler) changes(ctx context.Context, w http.ResponseWriter) error {
	read := func(ctx context.Context) (any, error) {
		found, err := h.Client.Get(ctx, keys)
		if err != nil {
			return nil, err
		}
		return map[string]int64{"revision": found.Header.Revision}, nil
	}
	return h.stream(ctx, w, read, func() time.Duration { return changeDelay })
}

// stream sends the document that read returns, at once and again after each change, until the client leaves or the server stops.
// After a change it waits for the time that delay returns. It returns an error only if the first document could not be sent. A later
// error goes to the client as the last line.
func (h *Handler) stream(ctx context.Context, w http.ResponseWriter, read func(context.Context) (any, error), delay func() time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.Client.Ctx(), cancel)() // end the stream when this server stops

	err := h.next(ctx, w, read)
	if err != nil && ctx.Err() == nil {
		return err
	}

	for err == nil && retry.Sleep(ctx, delay()) {
		err = h.next(ctx, w, read)
	}
	if ctx.Err() == nil {
		_ = h.send(w, encode(map[string]apiError{"error": apiErrorOf(err)}))
	}
	return nil
}

// next sends a document, unless that is nil, and returns after the next change.
func (h *Handler) next(ctx context.Context, w http.ResponseWriter, read func(context.Context) (any, error)) error {
	// Subscribe before the read, so that no change is missed. The prefix also covers the keys of rollouts.
	changed, stop, err := h.Changed(slots.DefaultPrefix)
	if err != nil {
		return err
	}
	defer stop()

	if err := h.respond(ctx, w, read); err != nil {
		return err
	}
	_ = http.NewResponseController(w).Flush() // an error means that the client has gone

	select {
	case <-changed:
	case <-ctx.Done():
	}
	return ctx.Err()
}
