package hedging

import "context"

type followKey struct{}

// FollowRequests returns a context whose streams go to the member that gets the client's requests, and not to the next one
// in turn. A stream cannot be hedged, so it is best opened at a member that has just answered. Do not use this for a stream
// that replaces a failed one. Only clients of package connection obey it.
func FollowRequests(ctx context.Context) context.Context {
	return context.WithValue(ctx, followKey{}, true)
}

// FollowsRequests reports whether ctx comes from [FollowRequests].
func FollowsRequests(ctx context.Context) bool { return ctx.Value(followKey{}) != nil }
