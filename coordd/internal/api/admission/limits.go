package admission

import (
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
)

// Limits bound and count what users have of a member, over all their connections. A caller without a user counts by host.
type Limits struct {
	Calls        ClientLimiter // streams and other calls that may wait, except reads and writes of keys
	Acquisitions ClientLimiter // of those: coord.v1 calls that wait or hold. Each takes about 110 KB, because its session and watches run in this process
	Backups      ClientLimiter // of those: continuous backups. Each may keep a snapshot open, and log entries in memory
	Watches      ClientLimiter
	Leases       ClientLimiter // that this member has granted since its start

	ConnWatches clientconn.ClientLimiter[*clientconn.Address] // watches by connection
}

// ClientLimiter counts by the result of rpc.Server.ClientID.
type ClientLimiter = clientconn.ClientLimiter[string]
