package peer

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/proto/coordpb"
)

// Network calls machines by URL, without checking their IDs. It is an identity.Network.
type Network struct {
	TLS ClientTLS
	// MembersTimeout and ReplaceTimeout limit the calls of the methods.
	MembersTimeout, ReplaceTimeout time.Duration
}

// Members returns the answers in the order of the URLs. That of a silent machine is nil. tlsFailures says, by URL, why TLS has
// prevented a call.
func (n Network) Members(ctx context.Context, urls []string, r *coordpb.MembersRequest) (answers []*coordpb.MembersResponse, tlsFailures map[string]string) {
	ctx, cancel := context.WithTimeout(ctx, n.MembersTimeout)
	defer cancel()
	tlsFailures = map[string]string{}
	for i, a := range Handshake(ctx, n.TLS, member.At(urls), r) {
		answers = append(answers, a.Response)
		if why := TLSFailure(a.Err); why != "" {
			tlsFailures[urls[i]] = why
		}
	}
	return answers, tlsFailures
}

// TLSFailure describes the error of a call if certificates or the scheme are its cause, and returns "" otherwise. gRPC keeps only
// the text of such errors.
func TLSFailure(err error) string {
	text := status.Convert(err).Message()
	if strings.Contains(text, "http2: frame too large") {
		return "it seems to use TLS, so this machine needs --secret-file or peer certificates too"
	}
	if strings.Contains(text, "first record does not look like a TLS handshake") {
		return "it does not use TLS, but this machine does"
	}
	if at := strings.Index(text, "tls: "); at >= 0 {
		return strings.TrimSuffix(text[at:], `"`)
	}
	return ""
}

// Replace is [Replace].
func (n Network) Replace(ctx context.Context, urls []string, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, n.ReplaceTimeout)
	defer cancel()
	return Replace(ctx, n.TLS, member.At(urls), r)
}
