package member

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordpb"
)

// ErrSecondCluster tells a member that the machine which it calls serves a cluster of its own. It keeps its identity on the wire,
// for [errors.Is].
var ErrSecondCluster = status.Error(codes.FailedPrecondition,
	"peer: this machine serves a cluster of its own: it was erased or restored, or started with another --initial-cluster")

// Logs are the IDs of members' logs, by member. Each log gets a random ID when it is created, and a member keeps its
// log for life. So a member with another log has lost its data and started as a new one, perhaps together with the whole
// cluster. It does not know what it has acknowledged, and must not vote with those who do.
type Logs map[uint64]uint64

// KnownLogs returns the logs that members have published, and that of self, which may not be published yet.
func KnownLogs(members []*coordpb.Member, self, log uint64) Logs {
	known := Logs{self: log}
	for _, m := range members {
		if m.LogId != 0 && m.Id != self {
			known[m.Id] = m.LogId
		}
	}
	return known
}

// Differ returns a member for which l and other have different logs, or 0.
func (l Logs) Differ(other Logs) (member uint64) {
	for id, log := range l {
		if remote, ok := other[id]; ok && remote != log {
			return id
		}
	}
	return 0
}
