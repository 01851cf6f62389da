package fence

import (
	"context"
	"errors"
	"fmt"
)

var errOutdatedRead = fmt.Errorf("%w: the former holder wrote while this request was served", ErrTryAgain)

// Request is a request to a service that has yet to decide whether it serves the sender. Until Accept, its token changes
// nothing for others, so a sender whom the service refuses locks nobody out. fencehttp and fencegrpc use it.
//
// The former holder can still write meanwhile, and what the request has read is then outdated. In that case Accept fails
// with ErrTryAgain, and so does Guard.Do with the request's token until the request ends. Both raise the mark, so the
// former holder cannot do it again.
type Request struct {
	token    Token
	slot     *guarded
	cancel   context.CancelCauseFunc
	outdated bool // guarded by slot.mu
}

// Begin returns the request of a token, or the error of Mark.Admit or of Confirm. The caller must call End. A confirmed
// token raises the mark at once. The returned context ends if the request, being outdated, keeps a Do from running.
// The error is for a sender who may be a stranger, so it does not contain the holder's token.
func (g *Guard) Begin(ctx context.Context, t Token) (context.Context, *Request, error) {
	ctx, r, err := g.begin(ctx, t)
	if _, namesMark := errors.AsType[*StaleError](err); namesMark {
		err = fmt.Errorf("%w: %s", ErrStale, t)
	}
	return ctx, r, err
}

func (g *Guard) begin(ctx context.Context, t Token) (context.Context, *Request, error) {
	if err := g.confirmIfHigher(ctx, t); err != nil {
		return nil, nil, err
	}
	r := &Request{token: t}
	err := g.admit(t, func(slot *guarded) error {
		if g.confirm != nil {
			slot.mark = slot.mark.with(t)
		}
		ctx, r.cancel = context.WithCancelCause(ctx)
		r.slot = slot
		if slot.raises(t) {
			slot.requests[r] = struct{}{}
		}
		return nil
	}, nil)
	if err != nil {
		return nil, nil, err
	}
	return ctx, r, nil
}

// Accept raises the mark to the request's token. Call it before the sender learns anything of the resource. If it
// fails, answer with its error instead. It does not wait for Guard.Do, so it may be called from there.
func (r *Request) Accept() error {
	r.slot.mu.Lock()
	defer r.slot.mu.Unlock()
	r.slot.mark = r.slot.mark.with(r.token)
	if r.outdated {
		return errOutdatedRead
	}
	return nil
}

// End forgets the request.
func (r *Request) End() {
	r.cancel(nil)
	r.slot.mu.Lock()
	defer r.slot.mu.Unlock()
	delete(r.slot.requests, r)
}

// beforeWrite is called when the mark has admitted a write with t. It refuses the write if that may build on an outdated
// read. Otherwise the write outdates the requests that supersede t.
func (s *guarded) beforeWrite(t Token) (err error) {
	for r := range s.requests {
		if r.token == t && r.outdated {
			err = errOutdatedRead
			r.cancel(err) // it may be an idle stream, and would refuse the holder's writes for as long as it lasts
		}
	}
	if err != nil {
		return err
	}
	for r := range s.requests {
		if _, superseded := (Mark{}).raised(r.token).Admit(t); superseded != nil {
			r.outdated = true
		}
	}
	return nil
}
