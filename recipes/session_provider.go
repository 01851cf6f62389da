package recipes

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/retry"
)

// SessionProvider is for code that a framework calls, such as a request handler, which cannot be the function of [Run]. It
// opens a session on demand, and another one after each loss. It is safe for concurrent use.
//
// What a lost session held stays lost. So ask for the session before each acquisition, and keep neither it nor a Mutex.
type SessionProvider struct {
	client  *clientv3.Client
	options SessionOptions
	ctx     context.Context // ends with Close
	cancel  context.CancelCauseFunc

	turn    chan struct{} // has a value while a call uses current
	current *Session
}

// NewSessionProvider returns a provider of sessions with these options; nil options mean defaults. It sends no request,
// so a program can start while the store is away. Session returns the error of an invalid option.
func NewSessionProvider(client *clientv3.Client, o *SessionOptions) *SessionProvider {
	p := &SessionProvider{client: client, options: valueOf(o), turn: make(chan struct{}, 1)}
	p.options.Defaults()
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p
}

// Session returns the present session. If there is none, or it has ended, Session opens one as NewSession does, until ctx
// ends. After Close the error is ErrSessionClosed.
func (p *SessionProvider) Session(ctx context.Context) (*Session, error) {
	if s := p.validSession(); s != nil {
		return s, nil
	}

	ctx, stop := contexts.Merge(ctx, p.ctx)
	defer stop()
	if err := p.awaitTurn(ctx); err != nil {
		return nil, err
	}
	defer func() { <-p.turn }()
	if p.ctx.Err() != nil {
		return nil, ErrSessionClosed
	}
	if p.current != nil && p.current.Valid() == nil {
		return p.current, nil
	}
	if p.current != nil {
		p.current.Detach() // its lease expires: a revocation would cut short the grace period of its holders
	}
	s, err := NewSession(ctx, p.client, &p.options)
	if err != nil && p.ctx.Err() != nil {
		return nil, ErrSessionClosed
	}
	p.current = s
	return s, err
}

// validSession returns the present session if it is valid and that takes no wait. Otherwise it returns nil.
func (p *SessionProvider) validSession() *Session {
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	default:
		return nil
	}

	if p.ctx.Err() != nil || p.current == nil || p.current.Valid() != nil {
		return nil
	}
	return p.current
}

// awaitTurn waits while another call opens a session.
func (p *SessionProvider) awaitTurn(ctx context.Context) error {
	select {
	case p.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
	}
	err := context.Cause(ctx)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		p.options.notifyNoSession(0, err)
	}
	return err
}

// Close closes the present session, as Session.Close does, and ends the calls that wait for one.
func (p *SessionProvider) Close() error { return p.closeWithin(context.Background()) }

// closeWithin is Close that waits for the store only until ctx ends.
func (p *SessionProvider) closeWithin(ctx context.Context) error {
	p.cancel(ErrSessionClosed)
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	if p.current == nil {
		return nil
	}
	return p.current.closeWithin(ctx)
}

// Run runs f with a session, and again with a new one after each loss, until f returns without one or ctx ends. nil
// options mean defaults. The context of f ends with ctx and with the session. f has returned before the next session
// begins.
//
// All functions that run another function follow one rule: what it returns counts only if nothing was lost, because a
// loss stops it in the middle, with any error. Mutex.Do and its kind return the loss, joined with the function's error.
// Run and Election.RunForever start again. For Run, a loss is the end of the session, unless f has closed it, or an error
// of f that is ErrLost. So a Mutex.Do or an Election.RunForever within f starts again after each loss. That includes a
// session that ends while a release waits for the store, so work that must not be repeated needs Mutex.RunOnce.
func Run(ctx context.Context, client *clientv3.Client, o *SessionOptions, f func(context.Context, *Session) error) error {
	if _, err := prepareSession(client, o, localClock()); err != nil {
		return err
	}
	for first := true; ; first = false {
		s, err := NewSession(ctx, client, o)
		if err != nil {
			hasBecomeFull := !first && coordv1.LacksSpace(err)
			mayPass := !storeerr.IsPermanent(err) || hasBecomeFull
			if ctx.Err() == nil && mayPass && retry.Sleep(ctx, restartDelay) {
				continue
			}
			return err
		}
		if again, err := s.runAndClose(ctx, f); !again || ctx.Err() != nil {
			return err
		}
	}
}

// restartDelay is the delay between attempts to get another session.
const restartDelay = time.Second

// runAndClose runs f and ends the session. It reports whether f ended because of a loss.
func (s *Session) runAndClose(ctx context.Context, f func(context.Context, *Session) error) (lost bool, err error) {
	inSession, stop := contexts.Merge(ctx, s.Context())
	defer stop()
	defer s.Close() // also when f panics
	err = f(inSession, s)
	ended := s.Valid()
	unconfirmed := s.Close()

	closedByWork := errors.Is(ended, ErrSessionClosed)
	lostOtherwise := errors.Is(err, ErrLost) && !errors.Is(err, ErrSessionClosed)
	switch {
	case closedByWork && !lostOtherwise:
		return false, err
	case ended != nil && !closedByWork:
		return true, err
	case errors.Is(err, ErrLost): // somebody took away what f held, and may do so each time
		retry.Sleep(ctx, restartDelay)
		return true, err
	}
	return false, errors.Join(err, unconfirmed)
}
