package admission

import (
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
)

// Limits bound and count what users have of a member, over all their connections. A caller without a user counts by host.
type Limits struct {
	Calls        Shares // streams and other calls that may wait, except reads and writes of keys
	Acquisitions Shares // of those: coord.v1 calls that wait or hold. Each takes about 110 KB, because its session and watches run in this process
	Backups      Shares // of those: continuous backups. Each may keep a snapshot open, and log entries in memory
	Watches      Shares
	Leases       Shares // that this member has granted since its start

	ConnWatches clientconn.Shares[*clientconn.Address] // watches by connection
}

// Shares counts by the result of [Server.ShareOf].
type Shares = clientconn.Shares[string]
