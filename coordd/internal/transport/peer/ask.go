package peer

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordpb"
)

var (
	// ErrNoAnswer says that no requested member has answered.
	ErrNoAnswer = errors.New("peer: no member answers")
	// ErrNotNow says that a membership change is not possible at the moment. A retry may help.
	ErrNotNow = errors.New("peer: refused for now")
)

// method is one of the service, such as coordpb.PeerClient.HasRun.
type method[Q, R any] func(coordpb.PeerClient, context.Context, Q, ...grpc.CallOption) (R, error)

// ask makes one request on a connection of its own.
func ask[Q, R any](ctx context.Context, self Self, m *coordpb.Member, call method[Q, R], request Q) Result[R] {
	conn, err := self.dial(m.Id, m.PeerUrls)
	if err != nil {
		return Result[R]{From: m, Err: err}
	}
	defer conn.Close()
	response, err := call(coordpb.NewPeerClient(conn), ctx, request)
	return Result[R]{m, response, err}
}

// Result is what a member has answered. Response is nil after an error.
type Result[R any] struct {
	From     *coordpb.Member
	Response R
	Err      error
}

// HandshakeResult is the result of Handshake.
type HandshakeResult = Result[*coordpb.MembersResponse]

// askAll sends a request to all members at once, and yields each answer when it comes.
func askAll[Q, R any](ctx context.Context, self Self, all []*coordpb.Member, call method[Q, R], request Q) iter.Seq[Result[R]] {
	return func(yield func(Result[R]) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make(chan Result[R], len(all))
		for _, m := range all {
			go func() { answers <- ask(ctx, self, m, call, request) }()
		}
		for range all {
			if !yield(<-answers) {
				return
			}
		}
	}
}

// Members asks members for their cluster id and member list. It returns the first answer that accept does not
// reject. Without one, it returns accept's last error, or [ErrNoAnswer].
func Members(ctx context.Context, secure ClientTLS, asked []*coordpb.Member, accept func(*coordpb.MembersResponse) error) (*coordpb.MembersResponse, error) {
	var unreached, refused error
	for a := range askAll(ctx, Self{TLS: secure}, asked, coordpb.PeerClient.Members, &coordpb.MembersRequest{}) {
		if a.Err != nil {
			unreached = a.Err
		} else if refused = accept(a.Response); refused == nil {
			return a.Response, nil
		}
	}
	if refused != nil {
		return nil, refused
	}
	return nil, fmt.Errorf("%w: %w", ErrNoAnswer, unreached)
}

// Handshake calls members, or machines that wait for their cluster. It returns the answers in the order of asked.
func Handshake(ctx context.Context, secure ClientTLS, asked []*coordpb.Member, r *coordpb.MembersRequest) []HandshakeResult {
	all := make([]HandshakeResult, len(asked))
	for a := range askAll(ctx, Self{TLS: secure}, asked, coordpb.PeerClient.Members, r) {
		all[slices.Index(asked, a.From)] = a
	}
	return all
}

// AskHasRun asks the other members of a cluster whether s has run in it before, and yields each answer when it comes. Its
// error is [ErrRemoved] if the member knows that s was removed.
func (s Self) AskHasRun(ctx context.Context, members []*coordpb.Member) iter.Seq[Result[*coordpb.HasRunResponse]] {
	others := slices.DeleteFunc(slices.Clone(members), func(m *coordpb.Member) bool { return m.Id == s.MemberID })
	return askAll(ctx, s, others, coordpb.PeerClient.HasRun, &coordpb.HasRunRequest{})
}

// Replace asks members, one after the other until one succeeds, to remove a lost member and to add
// a learner in its place. It may be repeated, and returns the same learner until that learner has
// run. It fails with [ErrNotNow] if no member could do it yet.
func Replace(ctx context.Context, secure ClientTLS, asked []*coordpb.Member, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	err := ErrNoAnswer
	for _, m := range asked {
		a := ask(ctx, Self{TLS: secure}, m, coordpb.PeerClient.MemberReplace, r)
		switch status.Code(a.Err) {
		case codes.OK:
			return a.Response, nil
		case codes.NotFound, codes.InvalidArgument, codes.PermissionDenied:
			return nil, fmt.Errorf("peer: member %s: %w", m.Name, a.Err)
		}
		err = fmt.Errorf("%w: member %s: %s", ErrNotNow, m.Name, status.Convert(a.Err).Message())
	}
	return nil, err
}
