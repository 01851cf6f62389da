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
	// ErrRemoved: another member reports that this one was removed from the cluster.
	ErrRemoved = errors.New("peer: this member was removed from the cluster")
	// ErrNoAnswer: no requested member has answered.
	ErrNoAnswer = errors.New("peer: no member answers")
	// ErrNotNow: a membership change is not possible at the moment. A retry may help.
	ErrNotNow = errors.New("peer: refused for now")
)

// method is one of the service, such as coordpb.PeerClient.HasRun.
type method[Q, R any] func(coordpb.PeerClient, context.Context, Q, ...grpc.CallOption) (R, error)

// ask makes one request on a connection of its own. It tells no logs, so no member refuses it because of them.
func ask[Q, R any](ctx context.Context, self Self, m *coordpb.Member, call method[Q, R], request Q) (response R, err error) {
	self.Logs = nil
	conn, err := self.dial(m.Id, m.PeerUrls)
	if err != nil {
		return response, err
	}
	defer conn.Close()
	return call(coordpb.NewPeerClient(conn), ctx, request)
}

type answer[R any] struct {
	from     *coordpb.Member
	response R
	err      error
}

// askAll sends a request to all members at once, and yields each answer when it comes.
func askAll[Q, R any](ctx context.Context, self Self, all []*coordpb.Member, call method[Q, R], request Q) iter.Seq[answer[R]] {
	return func(yield func(answer[R]) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make(chan answer[R], len(all))
		for _, m := range all {
			go func() {
				response, err := ask(ctx, self, m, call, request)
				answers <- answer[R]{m, response, err}
			}()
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
		if a.err != nil {
			unreached = a.err
		} else if refused = accept(a.response); refused == nil {
			return a.response, nil
		}
	}
	if refused != nil {
		return nil, refused
	}
	return nil, fmt.Errorf("%w: %w", ErrNoAnswer, unreached)
}

// Meeting is the answer at a URL.
type Meeting struct {
	URL      string
	Response *coordpb.MembersResponse // nil after an error
	Err      error
}

// Meet calls the members, or machines that wait for their cluster, at all URLs. It returns the answers in the order of the
// URLs.
func Meet(ctx context.Context, secure ClientTLS, urls []string, r *coordpb.MembersRequest) []Meeting {
	all, asked := make([]Meeting, len(urls)), make([]*coordpb.Member, len(urls))
	for i, url := range urls {
		asked[i] = &coordpb.Member{PeerUrls: []string{url}}
	}
	for a := range askAll(ctx, Self{TLS: secure}, asked, coordpb.PeerClient.Members, r) {
		all[slices.Index(asked, a.from)] = Meeting{a.from.PeerUrls[0], a.response, a.err}
	}
	return all
}

// Past is what the other members know about one without data.
type Past struct {
	Witness       *coordpb.Member // says that the member has run before; nil: nobody does
	ClusterHasRun bool            // with or without the member
}

// HasRun asks the other members of a cluster whether self has run in it before. A member that does not answer before
// ctx ends counts as a no: when a cluster starts, no member answers. HasRun fails only with [ErrRemoved]: a member
// reports that self was removed.
func HasRun(ctx context.Context, self Self, members []*coordpb.Member) (past Past, err error) {
	others := slices.DeleteFunc(slices.Clone(members), func(m *coordpb.Member) bool { return m.Id == self.MemberID })
	for a := range askAll(ctx, self, others, coordpb.PeerClient.HasRun, &coordpb.HasRunRequest{}) {
		if isRemoved(a.err) {
			return past, ErrRemoved
		}
		past.ClusterHasRun = past.ClusterHasRun || a.response.GetClusterHasRun()
		if a.response.GetHasRun() {
			past.Witness = a.from
			return past, nil
		}
	}
	return past, nil
}

// IsRemoved reports whether one of the asked machines knows that self was removed from the cluster.
func IsRemoved(ctx context.Context, self Self, asked []*coordpb.Member) bool {
	for a := range askAll(ctx, self, asked, coordpb.PeerClient.HasRun, &coordpb.HasRunRequest{}) {
		if isRemoved(a.err) {
			return true
		}
	}
	return false
}

// Replace asks members, one after the other until one succeeds, to remove a lost member and to add
// a learner in its place. It may be repeated, and returns the same learner until that learner has
// run. It fails with [ErrNotNow] if no member could do it yet.
func Replace(ctx context.Context, secure ClientTLS, asked []*coordpb.Member, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	err := ErrNoAnswer
	for _, m := range asked {
		response, failed := ask(ctx, Self{TLS: secure}, m, coordpb.PeerClient.MemberReplace, r)
		switch status.Code(failed) {
		case codes.OK:
			return response, nil
		case codes.NotFound, codes.InvalidArgument, codes.PermissionDenied:
			return nil, fmt.Errorf("peer: member %s: %w", m.Name, failed)
		}
		err = fmt.Errorf("%w: member %s: %s", ErrNotNow, m.Name, status.Convert(failed).Message())
	}
	return nil, err
}
