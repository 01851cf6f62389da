package rpc

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
)

// A fallback is a transaction that its caller wants only if it may not write a certain key: see coord.v1.Fallbacks. A lock
// that leaves out its key in etcd's layout is one. If that lock were granted to a user who may write the key, one of etcd's
// tools could hold it at the same time.
//
// The log has the transaction as an ordinary command, without the condition, so members of every release apply it alike. The
// member that has the call checks the condition twice:
//
//  1. isDeniedItsKey checks it before the proposal, by this member's users, which may be outdated. But the command carries
//     their revision, and the state machine refuses it if there is a newer one. Then all checks start again. So while
//     authentication is enabled, the transaction is applied only under the very users that have denied the key.
//  2. With authentication disabled, the state machine ignores that revision, and everybody may write the key. So
//     confirmDenial checks again before the response. This member has applied the command by then, and with it every change
//     of users that was acknowledged before the call. If the key is no longer denied, the caller gets an error that leaves
//     the outcome open, and must remove what it may have written.
//
// So a response proves as much as a write of the key that was denied during the call. Neither check depends on how the
// caller has logged in, or on the way that its request has taken.

var (
	errNoFallback   = status.Error(codes.InvalidArgument, "coordd: give a denied key, and a transaction that writes")
	errKeyPermitted = status.Error(codes.FailedPrecondition, "coordd: the caller may write the key, so the fallback was not committed")
	errDenialEnded  = status.Error(codes.Unavailable, "coordd: permissions changed during the call; the fallback may have been committed")
)

// payloadOf returns what a client's request asks of the store: the transaction of a fallback, or else the request itself.
func payloadOf(r proto.Message) proto.Message {
	if fallback, ok := r.(*coordv1.FallbackRequest); ok {
		return fallback.GetTxn()
	}
	return r
}

// isValidFallback refuses an incomplete fallback before other checks look at its transaction.
func (s *Server) isValidFallback(o *operation) (wait func() error, err error) {
	if o.fallback == nil {
		return nil, nil
	}
	if txn := o.fallback.GetTxn(); txn == nil || kvcore.IsReadOnly(txn) || len(o.fallback.GetDeniedKey()) == 0 {
		return nil, errNoFallback
	}
	return nil, nil
}

// isDeniedItsKey refuses a fallback whose caller may write the key. As in isPermitted, only the newest users refuse.
func (s *Server) isDeniedItsKey(o *operation) (wait func() error, err error) {
	switch {
	case o.fallback == nil || s.deniesKey(o.users, o):
		return nil, nil
	case !o.current:
		return nil, errNotCurrent
	}
	return nil, errKeyPermitted
}

// confirmDenial returns an error if the caller of a fallback that this member has applied may now write the key.
func (s *Server) confirmDenial(o *operation) error {
	if o.fallback == nil || s.deniesKey(s.Store.Auth(), o) {
		return nil
	}
	return errDenialEnded
}

// deniesKey reports whether these users deny the caller of a fallback a put of its key. No other refusal counts.
func (s *Server) deniesKey(users *auth.Table, o *operation) bool {
	caller := auth.Identity{User: o.by.User, Revision: users.Revision()}
	err := s.Store.Permit(users, caller, &pb.PutRequest{Key: o.fallback.GetDeniedKey()})
	return errors.Is(err, auth.ErrDenied)
}
