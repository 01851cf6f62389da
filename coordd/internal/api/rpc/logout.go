package rpc

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

var errSignedToken = status.Error(codes.FailedPrecondition, "coordd: a JSON Web Token is valid until it expires, or until its user gets a new password")

// LogOut ends the caller's token on all members, and returns nil only once the cluster has committed that. After an error, the
// token may have ended on this member alone, and the caller can repeat the call here with the same token. The error is in
// wire form.
func (s *Server) LogOut(ctx context.Context) error {
	text, hasToken := tokenOf(ctx)
	hash := token.Hash(text)

	switch s.logouts.stateOf(hash) {
	case logoutCommitted:
		return nil
	case logoutPending: // the first call has checked the token, which this member now refuses
	case logoutUnknown:
		// Only a caller with a valid token may add to the log.
		user, err := s.User(ctx)
		if err != nil {
			return err
		}
		if user == "" || !hasToken {
			return WireError(auth.ErrUserEmpty)
		}
		if !s.Tokens.Replicated() {
			return errSignedToken
		}

		s.logouts.advance(hash, logoutPending)
		s.Store.Tokens().End(hash)
	}

	if err := s.endTokenEverywhere(ctx, hash); err != nil {
		return err
	}
	s.logouts.advance(hash, logoutCommitted)
	return nil
}

// endTokenEverywhere commits the end of a token. The error is in wire form.
func (s *Server) endTokenEverywhere(ctx context.Context, hash auth.TokenHash) error {
	ctx, cancel := context.WithTimeoutCause(ctx, s.RequestTimeout, raftnode.ErrTimeout)
	defer cancel()
	for {
		_, err := s.Node.ProposeTimed(ctx, &coordpb.TokenAssignRequest{TokenSha256: hash[:]}, TimesOf(ctx))
		switch {
		case isAny(err, auth.ErrWrongPassword, auth.ErrNotEnabled): // the store ends the token, and then finds no user for it
			return nil
		case !errors.Is(err, raftnode.ErrLeaderChanged): // after that error, the command may be lost
			return WireError(WithCause(ctx, err))
		}
	}
}

// logoutState says how far the logout of a token has come.
type logoutState int

const (
	logoutUnknown   logoutState = iota // this member has not begun it, or has forgotten it
	logoutPending                      // the token has ended here, and other members may still accept it
	logoutCommitted                    // the token has ended on all members
)

// maxLogouts is how many logouts a member remembers. The repetition of an older one is refused like any unknown token.
const maxLogouts = 1024

// logouts remembers the latest logouts that this member has begun. Its methods may be called concurrently.
type logouts struct {
	mu     sync.Mutex
	states map[auth.TokenHash]logoutState
	order  []auth.TokenHash // the keys of states, oldest first
}

func (l *logouts) stateOf(hash auth.TokenHash) logoutState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.states[hash]
}

// advance records a state, unless a concurrent call has come further.
func (l *logouts) advance(hash auth.TokenHash, state logoutState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.states == nil {
		l.states = map[auth.TokenHash]logoutState{}
	}

	if l.states[hash] == logoutUnknown {
		l.order = append(l.order, hash)
	}
	l.states[hash] = max(l.states[hash], state)

	if len(l.order) > maxLogouts {
		delete(l.states, l.order[0])
		l.order = l.order[1:]
	}
}
