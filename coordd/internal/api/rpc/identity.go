package rpc

import (
	"cmp"
	"context"
	"errors"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

// errLoginEnded ends a long call whose caller must log in again: the user has a new password, or users were enabled
// or disabled after the call began.
var errLoginEnded = status.Error(codes.Unavailable, "coordd: users or passwords changed; log in again")

// identify returns the caller's identity and the table of users that it checked. The token in the metadata decides,
// or without one the certificate of the connection. The identity is zero if the caller has neither, or users are
// disabled. The user of a commonName may not exist: then the caller may do what needs no permission. identify
// does not wait. If its error is one of mayBeLag, another member may know the caller.
func (s *Server) identify(ctx context.Context) (auth.Identity, *auth.Table, error) {
	table := s.Store.Auth() // load it before the token check: a change of users may end the token
	if !table.Enabled() {
		return auth.Identity{}, table, s.admitWithoutUsers(ctx)
	}
	l := scopeOf(ctx).identity
	switch {
	case l == nil:
		id, err := s.identifyCaller(ctx, table)
		return id, table, err
	case l.ended(table):
		return auth.Identity{}, table, errLoginEnded
	case l.isDeleted(table):
		return auth.Identity{}, table, auth.ErrDenied
	case !l.named || l.err != nil:
		return auth.Identity{}, table, l.err
	}
	return auth.Identity{User: l.user, Revision: cmp.Or(l.revision, table.Revision())}, table, nil
}

// admitWithoutUsers refuses a caller who may not use the store while users are disabled. It is asked for each request,
// since a connection may be from the time when they were enabled. With its error, etcd's clients try to log in again.
func (s *Server) admitWithoutUsers(ctx context.Context) error {
	if l := scopeOf(ctx).identity; l != nil && l.member {
		return nil
	}
	if callerNeedsUsers(ctx) {
		return errMarkedCertificate
	}
	if !s.RootOnly {
		return nil
	}
	if _, ok := certifiedUser(ctx); ok {
		return errCertificateNeedsUsers
	}
	if name, _ := commonName(ctx); name != auth.Root {
		return auth.ErrUserEmpty
	}
	return nil
}

// User returns the name of the caller's user. It is "" if users are disabled or the caller has no token and no
// certificate. Its error is in wire form.
func (s *Server) User(ctx context.Context) (string, error) {
	id, _, err := s.identify(ctx)
	return id.User, WireError(err)
}

// identifyCaller is identify without the context's login, while users are enabled.
func (s *Server) identifyCaller(ctx context.Context, table *auth.Table) (auth.Identity, error) {
	if text, ok := tokenOf(ctx); ok {
		user, err := s.Tokens.Identify(text, table)
		if err != nil {
			return auth.Identity{}, err
		}
		return auth.Identity{User: user, Revision: table.Revision()}, nil
	}
	if s.ClientCertAuth {
		return identifyByCertificate(ctx, table)
	}
	return auth.Identity{}, nil
}

// tokenOf returns the token in a call's metadata. gRPC clients and HTTP gateways use different fields.
func tokenOf(ctx context.Context) (string, bool) {
	for _, field := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if values := metadata.ValueFromIncomingContext(ctx, field); len(values) > 0 {
			return strings.TrimPrefix(values[0], "Bearer "), true
		}
	}
	return "", false
}

// mayBeLag reports whether identify has refused a token or a certificate that may be newer than this member's users.
func mayBeLag(err error) bool { return isAny(err, token.ErrUnknown, errInvalidCertificate) }

// streamIdentity is the identity of a long call. The caller authenticates once and stays authenticated until the user gets a
// new password: a lock must not be lost because a token expires.
type streamIdentity struct {
	enabled  bool // users were enabled when the call began
	named    bool // a token or a certificate names the user
	user     string
	password string // identifies the password, as auth.Table.Login returns it
	err      error  // why the caller has no identity; each request of the call fails with it

	member   bool   // this member itself makes the calls, so no password counts
	revision uint64 // of the users for which the calls are permitted; 0: the current one
}

// LongCall returns a context that keeps the caller's identity for a long call.
func (s *Server) LongCall(ctx context.Context) context.Context {
	if l := scopeOf(ctx).identity; l != nil {
		return scope{identity: l}.in(ctx)
	}
	id, table, err := s.identify(ctx)
	if mayBeLag(err) {
		if err = s.Node.ReadIndex(ctx); err == nil {
			id, table, err = s.identify(ctx)
			s.logInvalidCertificate(ctx, err)
		}
	}
	l := &streamIdentity{enabled: table.Enabled(), named: id != auth.Identity{}, user: id.User, err: err}
	l.password, _ = table.Login(l.user)
	return scope{identity: l}.in(ctx)
}

// LogIn is LongCall for a caller who proves a user name with its password. An empty password proves nothing: earlier
// releases created users with an empty one if a request lacked it. The error is in wire form.
func (s *Server) LogIn(ctx context.Context, user, password string) (context.Context, error) {
	if err := s.awaitReady(ctx); err != nil {
		return nil, WireError(err)
	}
	table := s.Store.Auth()
	if table.Enabled() && password == "" {
		return nil, WireError(auth.ErrWrongPassword)
	}
	err := s.Passwords.Check(ctx, table, user, password)
	if errors.Is(err, auth.ErrWrongPassword) { // this member may not know the newest password yet
		if err := s.Node.ReadIndex(ctx); err != nil {
			return nil, WireError(err)
		}
		if now := s.Store.Auth(); now != table {
			table, err = now, s.Passwords.Check(ctx, now, user, password)
		}
	}
	if errors.Is(err, auth.ErrNoPasswordUser) {
		err = auth.ErrWrongPassword
	}
	if err != nil && !errors.Is(err, auth.ErrNotEnabled) {
		return nil, WireError(err)
	}
	l := &streamIdentity{enabled: table.Enabled(), named: true, user: user}
	l.password, _ = table.Login(user)
	return scope{identity: l}.in(ctx), nil
}

// ended reports whether the caller must log in again. It is false for a deleted user: the user's next request is
// refused.
func (l *streamIdentity) ended(table *auth.Table) bool {
	password, exists := table.Login(l.user)
	return table.Enabled() && !l.member && (!l.enabled || exists && password != l.password)
}

// isDeleted reports whether the user existed when the call began, and is gone. It may then not even do what needs no
// permission.
func (l *streamIdentity) isDeleted(table *auth.Table) bool {
	return !l.member && l.password != "" && !table.Has(l.user)
}

// ConnOf returns the address of the client connection of a call, or nil if the call came another way.
func ConnOf(ctx context.Context) *clientconn.Address {
	if p, ok := peer.FromContext(ctx); ok {
		a, _ := p.Addr.(*clientconn.Address)
		return a
	}
	return nil
}

// hostOf returns the host that a call comes from, or "" if it is unknown, for example on a local socket. For calls
// through this member's own gateway, it uses the last entry of x-forwarded-for: the gateway adds it after the
// client's own entries.
func hostOf(ctx context.Context) string {
	if a := ConnOf(ctx); a != nil {
		return a.HostID
	}
	if values := metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"); len(values) > 0 {
		list := values[len(values)-1]
		return clientconn.HostID(strings.TrimSpace(list[strings.LastIndexByte(list, ',')+1:]))
	}
	return ""
}

// Authorize checks whether the caller may make a request, by the users and roles that this member knows. It returns the
// caller's identity and those users and roles. It does not wait, and fails as identify does.
func (s *Server) Authorize(ctx context.Context, r proto.Message) (auth.Identity, *auth.Table, error) {
	if _, ok := r.(*pb.AuthStatusRequest); ok {
		if _, shown := tokenOf(ctx); !shown {
			return auth.Identity{}, s.Store.Auth(), nil
		}
	}
	id, table, err := s.identify(ctx)
	if err == nil {
		err = s.Store.Permit(table, id, r)
	}
	return id, table, err
}

// IsRefusal reports whether an error says that the caller has no permission. After other errors, the permission is
// unknown.
func IsRefusal(err error) bool {
	return isAny(err, auth.ErrDenied, auth.ErrInvalidToken, auth.ErrOldRevision, auth.ErrUserEmpty, auth.ErrUserNotFound)
}

// AuthorizeForward checks whether the caller may make a request, as far as this member knows. It returns the caller's identity
// for another member, which decides.
func (s *Server) AuthorizeForward(ctx context.Context, r proto.Message) (*coordpb.Caller, error) {
	o := operation{ctx: ctx, request: r, reads: true, serializable: true}
	err := s.pass(&o)
	return &coordpb.Caller{User: o.by.User, AuthRevision: o.by.Revision}, err
}
