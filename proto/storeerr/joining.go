package storeerr

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// JoiningText begins every answer of a machine that waits for its cluster. Like etcd's texts, it is part of the protocol.
const JoiningText = "this machine waits for its cluster"

// CatchingUpText is the answer of such a machine that needs only time.
const CatchingUpText = JoiningText + ": it has not caught up yet"

// IsCatchingUp reports whether an error of the kind [Joining] ends by itself.
func IsCatchingUp(err error) bool { return Status(err).Message() == CatchingUpText }

// repeatText is the only text after which etcd's Go client repeats a write or a login, at its next endpoint.
const repeatText = "there is no connection available"

// sentOnce has the methods of applications that etcd's Go client does not repeat after other texts.
var sentOnce = []string{
	pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName, pb.KV_Compact_FullMethodName,
	pb.Auth_Authenticate_FullMethodName,
}

// Repeatable returns what a server sends for an error of a method, which has its full gRPC name. An error of the kind
// [Joining] gets a form after which etcd's client tries another endpoint. [Status] and [KindOf] see through that form.
// Other errors stay as they are.
func Repeatable(method string, err error) error {
	if KindOf(err) != Joining || !slices.Contains(sentOnce, method) {
		return err
	}
	wrapped, failed := status.New(codes.Unavailable, repeatText).WithDetails(Status(err).Proto())
	if failed != nil { // the text is not UTF-8
		return err
	}
	return wrapped.Err()
}

// unwrapRepeatable undoes [Repeatable].
func unwrapRepeatable(s *status.Status) *status.Status {
	if s.Message() != repeatText {
		return s
	}
	for _, detail := range s.Details() {
		if inner, ok := detail.(*spb.Status); ok {
			return status.FromProto(inner)
		}
	}
	return s
}
