package recipes

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// maxReleases bounds the releases that are in flight for all sessions of a client together. Holds often end at the same moment,
// and a client with thousands of them has many sessions. Without a common bound, the answers would come so late that each
// release is copied, again and again, and the renewals would queue behind all those copies.
//
// A release may send any number of copies, because others wait for it. But it sends them only during its tries, and at most ten
// fit into one, so this bounds the copies too.
const maxReleases = 64

// clientReleases has the bound of each client that is releasing something. It is a global for the same reason as callGroups.
var clientReleases refCounted[*clientv3.Client, localTurns]

func newReleaseBound(*clientv3.Client) localTurns { return make(localTurns, maxReleases) }

// repeatRelease is repeat for a step that removes an entry. It does not wait for the session's other requests, which may be
// waiting for just this release.
func (r *requester) repeatRelease(ctx context.Context, step func(context.Context) error) error {
	inFlight := clientReleases.join(r.session.client, newReleaseBound)
	defer clientReleases.leave(r.session.client)
	return r.repeatWithin(ctx, inFlight, step)
}

// tryRelease is one try of such a step.
func (r *requester) tryRelease(ctx context.Context, step func(context.Context) error) error {
	inFlight := clientReleases.join(r.session.client, newReleaseBound)
	defer clientReleases.leave(r.session.client)
	return r.tryWithin(ctx, inFlight, step)
}
