package peer

import (
	"context"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// Network calls machines by URL, without checking their IDs. It is an identity.Network.
type Network struct {
	TLS ClientTLS
	// MembersTimeout and ReplaceTimeout limit the calls of the methods.
	MembersTimeout, ReplaceTimeout time.Duration
}

// Members returns the answers in the order of the URLs. That of a silent machine is nil.
func (n Network) Members(ctx context.Context, urls []string, r *coordpb.MembersRequest) (answers []*coordpb.MembersResponse) {
	ctx, cancel := context.WithTimeout(ctx, n.MembersTimeout)
	defer cancel()
	for _, a := range Meet(ctx, n.TLS, member.At(urls), r) {
		answers = append(answers, a.Response)
	}
	return answers
}

// Replace is [Replace].
func (n Network) Replace(ctx context.Context, urls []string, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, n.ReplaceTimeout)
	defer cancel()
	return Replace(ctx, n.TLS, member.At(urls), r)
}
