package changes

import (
	"context"
	"crypto/rand"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// NewStream returns a context whose watches get a stream of their own, and end if its member loses the leader.
//
// etcd's client puts all watches with the same metadata on one stream. A watch that is started again would stay on a member
// that is behind. And etcd would refuse it once the login token of that stream has expired.
func NewStream(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(ctx), "locksmith-stream", rand.Text())
}
