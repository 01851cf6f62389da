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
			mayPass := !storeerr.IsPermanent(err) || !first && coordv1.LacksSpace(err) // the store is not reachable, or has become full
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
	switch {
	case errors.Is(ended, ErrSessionClosed) && (!errors.Is(err, ErrLost) || errors.Is(err, ErrSessionClosed)): // by f
		return false, err
	case ended != nil && !errors.Is(ended, ErrSessionClosed):
		return true, err
	case errors.Is(err, ErrLost): // somebody took away what f held, and may do so each time
		retry.Sleep(ctx, restartDelay)
		return true, err
	}
	return false, errors.Join(err, unconfirmed)
}
