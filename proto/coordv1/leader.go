package coordv1

// A write through a follower takes one hop more than at the leader. These hints let a client find the leader among the endpoints
// that it has. They name no address, which would lead past a load balancer. They may be out of date, so nothing but speed may
// depend on them.
const (
	// ForwardedTrailer is among the gRPC trailers of a successful put, deletion or transaction that a member has forwarded to the leader.
	ForwardedTrailer = "coordd-forwarded"

	// LeaderHeader is an HTTP header of each answer below /coord.v1/. It is "true" if the member leads, and otherwise "false".
	LeaderHeader = "Coordd-Leader"
)
