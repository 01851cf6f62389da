package recipes

import clientv3 "go.etcd.io/etcd/client/v3"

// maxReleases bounds the releases that are in flight for all sessions of a client together. Holds often end at the same moment,
// and a client with thousands of them has many sessions. Without a common bound, the answers would come so late that each
// release is copied, again and again, and the renewals would queue behind all those copies.
//
// A release needs no budget for its copies, because others wait for it. But it sends them only during its tries, and only six to
// ten fit into one, so this bounds the copies too.
const maxReleases = maxSessionCallers

// clientReleases has the bound of each client that is releasing something. It is a global for the same reason as callGroups.
var clientReleases refCounted[*clientv3.Client, localTurns]

// removalBound returns the bound for the requests that remove e, which the caller may use until it calls leave.
func (e *entry) removalBound() (inFlight localTurns, leave func()) {
	// To give an item back, a consumer races with others for the end of the queue. That must not hold up the release of a lock.
	if e.what == queueKind {
		return e.session.store.inFlight, func() {}
	}

	client := e.session.client
	inFlight = clientReleases.join(client, func(*clientv3.Client) localTurns { return make(localTurns, maxReleases) })
	return inFlight, func() { clientReleases.leave(client) }
}
