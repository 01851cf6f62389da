package rpc

import (
	"cmp"
	"context"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/kvcore/auth"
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

// ShareOf returns the name under which the limits count a call: its user, over all connections, or its host if it has
// no user or this member does not know its token. It is "" if the host is unknown too. It is not used for permissions.
func (s *Server) ShareOf(ctx context.Context) string {
	if table := s.Store.Auth(); table.Enabled() {
		if id, _ := s.identifyCaller(ctx, table); id != (auth.Identity{}) {
			return "user " + id.User
		}
	}
	return originOf(ctx)
}

// gateShareOf is ShareOf for reads and writes. Each host of a user has a share: one busy program does not delay the
// others that log in with the same name.
func (s *Server) gateShareOf(ctx context.Context) string {
	whose, host := s.ShareOf(ctx), originOf(ctx)
	if whose == host {
		return host
	}
	return whose + " " + host
}

// acquires counts a coord.v1 call that waits or holds, until leave. It returns false if the caller has too many.
func (s *Server) acquires(ctx context.Context) (leave func(), ok bool) {
	whose := cmp.Or(s.ShareOf(ctx), "local") // sockets and this process count as one host
	return func() { s.Limits.Acquisitions.GiveBack(whose, 1) }, s.Limits.Acquisitions.Take(whose, 1)
}

// takeWatch counts one more watch of the stream's user and of its connection, until remove. It returns false if a limit
// is reached. A stream that comes through the gateway has no client connection, and one in this process neither.
func (ws *watchStream) takeWatch() bool {
	if !ws.Limits.Watches.Take(ws.user, 1) {
		return false
	}
	if !ws.Limits.ConnWatches.Take(ws.client, 1) {
		ws.Limits.Watches.GiveBack(ws.user, 1)
		return false
	}
	return true
}
