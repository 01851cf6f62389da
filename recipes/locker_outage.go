package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/retry"
)

// sessionAcquirer is one acquisition with a given session.
type sessionAcquirer func(context.Context, *Session) (*Hold, error)

// acquireInSession counts the call toward a session until its wait has failed, or else until c.leaveSession.
func (c *lockerCall) acquireInSession(ctx context.Context, acquire sessionAcquirer) (*Hold, error) {
	sessions, leave := c.group.joinSession()
	hold, err := acquireThroughOutages(ctx, sessions, acquire)
	if err != nil {
		leave()
		return nil, explainDenial(err, c.target.name)
	}
	c.leaveSession = leave
	return hold, nil
}

// explainDenial adds to a denied permission how to get it. It returns other errors as they are.
func explainDenial(err error, name string) error {
	if !txn.IsDenied(err) {
		return err
	}
	return fmt.Errorf("%w; an administrator permits this name with `coordctl credentials grant` and --lock-prefix %s", err, input.ShellWord(name+"/"))
}

// acquireThroughOutages calls acquire, and again with a new session after each outage.
func acquireThroughOutages(ctx context.Context, sessions *SessionProvider, acquire sessionAcquirer) (*Hold, error) {
	for {
		hold, err := acquireInLiveSession(ctx, sessions, acquire)
		if !IsOutage(err) || ctx.Err() != nil {
			return hold, err
		}
		if !retry.Sleep(ctx, restartDelay) {
			return nil, errors.Join(ctx.Err(), err)
		}
	}
}

// acquireInLiveSession calls acquire, and once more if the session turns out to have ended before the caller could enter
// a queue. An idle session hears late that its lease was revoked, or that the store was restored.
func acquireInLiveSession(ctx context.Context, sessions *SessionProvider, acquire sessionAcquirer) (*Hold, error) {
	s, err := sessions.Session(ctx)
	if err != nil {
		return nil, err
	}
	created := stateOf[createdEntries](s).Load()
	hold, err := acquire(ctx, s)
	hasEnded := errors.Is(err, ErrLeaseGone) || errors.Is(err, ErrEpochChanged)
	if !hasEnded || stateOf[createdEntries](s).Load() > created {
		return hold, err
	}
	s, err = sessions.Session(ctx)
	if err != nil {
		return nil, err
	}
	return acquire(ctx, s)
}
