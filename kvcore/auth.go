package kvcore

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// Auth returns the current users and roles. Each change creates a new table.
func (s *Store) Auth() *auth.Table { return s.view.Load().auth }

// Tokens returns the tokens. Commands assign and end them; the caller expires them.
func (s *Store) Tokens() *auth.Tokens { return &s.tokens }

// admit unwraps a user's request and rejects it if the user may not make it. With
// authentication, only requests that members propose themselves need no user.
func (s *Store) admit(req proto.Message) (proto.Message, error) {
	var id auth.Identity
	switch r := req.(type) {
	case *coordpb.Decoded:
		req, id = r.Request, auth.Identity{User: r.User, Revision: r.AuthRevision}
	case *coordpb.UserRequest:
		inner, err := coordpb.DecodeCommand(r.Command)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
		}
		req, id = inner, auth.Identity{User: r.User, Revision: r.AuthRevision}
	case *coordpb.LimitRequest:
		id = auth.Identity{User: r.User, Revision: r.AuthRevision}
	default:
		if !s.current.auth.Enabled() || isInternal(req) {
			return req, nil
		}
	}
	s.author.user = id.User
	a := authorizer{table: s.current.auth, leases: s.leases, id: id}
	return req, a.check(req)
}

// isInternal reports whether members make such requests without a user.
func isInternal(req proto.Message) bool {
	switch req.(type) {
	case *coordpb.LeaseExpireRequest, *coordpb.LeaseCheckpointRequest, *coordpb.TokenAssignRequest, *coordpb.EpochRaiseRequest,
		*coordpb.MemberPublishRequest, *coordpb.MemberAddRequest, *coordv1.KeepRequest, *coordv1.SetRetentionRequest,
		*pb.MemberRemoveRequest, *pb.MemberUpdateRequest, *pb.MemberPromoteRequest,
		*pb.CompactionRequest, *pb.AlarmRequest:
		return true
	}
	return false
}

// applyAuth applies a change of users, roles or permissions, and refuses any other request.
func (s *Store) applyAuth(req proto.Message) (proto.Message, error) {
	table, response, err := s.current.auth.Apply(req, s.header(), s.queue)
	if err != nil {
		return nil, err
	}
	if response == nil {
		return nil, fmt.Errorf("%w: no command is a %T", ErrMalformed, req)
	}
	// End tokens before readers can see the new auth revision.
	switch r := req.(type) {
	case *pb.AuthDisableRequest:
		s.tokens.Clear()
	case *pb.AuthUserDeleteRequest:
		s.tokens.Drop(r.Name)
	case *pb.AuthUserChangePasswordRequest:
		s.tokens.Drop(r.Name)
	}
	s.current.auth = table
	return response, nil
}

// assignToken stores a token. It fails if users or roles have changed since the password
// check, because the password may have changed.
//
// Assigning a token to no user ends it, and then fails like the assignment to any unknown user. It must fail, because it does on
// members of earlier releases, and results are part of the chain. Tokens are not.
func (s *Store) assignToken(r *coordpb.TokenAssignRequest) (*coordpb.TokenAssignResponse, error) {
	if r.User == "" && len(r.TokenSha256) == len(auth.TokenHash{}) {
		s.tokens.End(auth.TokenHash(r.TokenSha256))
	}

	table := s.current.auth
	switch _, err := table.PasswordHash(r.User); {
	case err != nil:
		return nil, err
	case r.AuthRevision != table.Revision():
		return nil, auth.ErrOldRevision
	case len(r.TokenSha256) != len(auth.TokenHash{}):
		return nil, fmt.Errorf("%w: hash of %d bytes", ErrMalformed, len(r.TokenSha256))
	}
	s.tokens.Assign(auth.TokenHash(r.TokenSha256), r.User)
	return &coordpb.TokenAssignResponse{}, nil
}
