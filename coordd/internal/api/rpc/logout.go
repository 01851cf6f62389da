package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

var errSignedToken = status.Error(codes.FailedPrecondition, "coordd: a JSON Web Token is valid until it expires, or until its user gets a new password")

// LogOut ends the caller's token on all members. If it fails for lack of a majority, the token has still ended on this one.
// The error is in wire form.
func (s *Server) LogOut(ctx context.Context) error {
	// Only a caller with a valid token may add to the log.
	user, err := s.User(ctx)
	if err != nil {
		return err
	}
	text, hasToken := tokenOf(ctx)
	if user == "" || !hasToken {
		return WireError(auth.ErrUserEmpty)
	}
	if !s.Tokens.Replicated() {
		return errSignedToken
	}

	hash := token.Hash(text)
	s.Store.Tokens().End(hash)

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
