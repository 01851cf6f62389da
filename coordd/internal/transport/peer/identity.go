package peer

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/raft/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// Metadata keys of calls.
const (
	// Every call has these IDs, in hexadecimal.
	clusterKey = "coordd-cluster-id"
	fromKey    = "coordd-from"
	toKey      = "coordd-to"
	// logsKey has the logs that the caller knows: the IDs of a member and of its log, 8 bytes each, and so on. Observers and
	// earlier releases do not send it.
	logsKey = "coordd-logs-bin"
)

// Self is this process in its cluster, a member or an observer.
type Self struct {
	ClusterID, MemberID uint64
	Logs                func() member.Logs // that this member knows; nil if it has no log
	Joins               bool               // it runs with --join
	Logger              *slog.Logger
	TLS                 ClientTLS     // for calls to https:// and unixs:// URLs
	Store               *kvcore.Store // nil in a rebuild
	Snaps               *snap.Dir     // gets snapshots
	// StuckAfter is how long the transfer of a snapshot may make no progress before it is aborted.
	StuckAfter time.Duration
}

// identity names the cluster, the caller and the called member. It is the gRPC credentials of a connection.
type identity struct {
	cluster, from, to uint64
	logs              func() member.Logs // see Self
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }

// GetRequestMetadata returns the metadata of each call.
func (i identity) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	md := map[string]string{clusterKey: hex(i.cluster), fromKey: hex(i.from), toKey: hex(i.to)}
	if i.logs != nil {
		var logs []byte
		for id, log := range i.logs() {
			logs = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(logs, id), log)
		}
		md[logsKey] = string(logs)
	}
	return md, nil
}

// incomingLogs returns the logs that the caller knows.
func incomingLogs(ctx context.Context) member.Logs {
	logs := member.Logs{}
	for _, value := range metadata.ValueFromIncomingContext(ctx, logsKey) {
		for pair := range slices.Chunk([]byte(value), 16) {
			if len(pair) == 16 {
				logs[binary.BigEndian.Uint64(pair)] = binary.BigEndian.Uint64(pair[8:])
			}
		}
	}
	return logs
}

// RequireTransportSecurity allows members without TLS.
func (identity) RequireTransportSecurity() bool { return false }

// ErrRemoved tells a member that it was removed. It keeps its identity on the wire, for [errors.Is].
var ErrRemoved = status.Error(codes.PermissionDenied, "peer: the caller was removed from the cluster")

// incomingID returns an ID in the metadata of a call.
func incomingID(ctx context.Context, key string) (uint64, error) {
	values := metadata.ValueFromIncomingContext(ctx, key)
	if len(values) != 1 {
		return 0, fmt.Errorf("metadata %s: %d values, want one", key, len(values))
	}
	id, err := strconv.ParseUint(values[0], 16, 64)
	if err != nil {
		return 0, fmt.Errorf("metadata %s: %q is not a hexadecimal id", key, values[0])
	}
	return id, nil
}

// incomingIdentity returns the IDs in the metadata of a call.
func incomingIdentity(ctx context.Context) (id identity, err error) {
	if id.cluster, err = incomingID(ctx, clusterKey); err != nil {
		return id, err
	}
	if id.from, err = incomingID(ctx, fromKey); err != nil {
		return id, err
	}
	id.to, err = incomingID(ctx, toKey)
	return id, err
}

// authenticate returns the calling member. It rejects a call for another cluster or another member, or with an invalid
// caller. Its errors are gRPC statuses.
func (s *Server) authenticate(ctx context.Context) (from uint64, err error) {
	id, err := incomingIdentity(ctx)
	if err != nil {
		return 0, refusal(err)
	}
	err = s.Check(id.cluster, id.from, id.to, incomingLogs(ctx))
	if status.Code(err) == codes.FailedPrecondition && s.IsClaimed != nil && s.IsClaimed() {
		return 0, member.ErrSecondCluster
	}
	if err != nil {
		return 0, err
	}
	return id.from, nil
}

// Check returns the gRPC status with which this server refuses a call with these IDs and logs, or nil.
func (s *Server) Check(cluster, from, to uint64, logs member.Logs) (err error) {
	switch {
	case cluster != s.ClusterID && s.Joins:
		err = fmt.Errorf("this member is of cluster %x, the caller %x of cluster %x: "+
			"keep one of the two, and stop the machines of the other one and move their data away, or correct --join", s.ClusterID, from, cluster)
	case cluster != s.ClusterID:
		err = fmt.Errorf("this member is of cluster %x, the caller %x of cluster %x: "+
			"check that both were started with the same --initial-cluster and --initial-cluster-token, or made by one run of coordctl convert. "+
			"If they were restored, they may have different states: restore all again with the same --rev, or the same --at with a time zone",
			s.ClusterID, from, cluster)
	case to != s.MemberID && to != raft.None: // an observer does not know whom it calls
		err = fmt.Errorf("this is member %x, but the caller %x expects member %x: check the peer URLs", s.MemberID, from, to)
	case from == s.MemberID || from == raft.None || raft.IsLocalMsgTarget(from):
		err = fmt.Errorf("the caller's id is %x, which no other member can have", from)
	case len(logs) > 0:
		err = s.OnHandshake(from, logs)
	}
	if err != nil {
		return refusal(err)
	}

	if s.Removed(from) { // after the logs: an erased cluster has the same IDs, and its removals say nothing about the caller
		return ErrRemoved
	}
	return nil
}

func refusal(err error) error { return status.Error(codes.FailedPrecondition, "peer: "+err.Error()) }

// Caller returns the member that sent a request to [Server].PeerServer.
func Caller(ctx context.Context) uint64 {
	from, _ := incomingID(ctx, fromKey) // respond has checked it
	return from
}

// respond authenticates the sender of a request, and makes every error a gRPC status.
func respond(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	// The sender of these two may not be a member yet.
	if info.FullMethod != coordpb.Peer_Members_FullMethodName && info.FullMethod != coordpb.Peer_MemberReplace_FullMethodName {
		if _, err := info.Server.(*Server).authenticate(ctx); err != nil {
			return nil, err
		}
	}
	response, err := handle(ctx, request)
	return response, asStatus(err)
}

// asStatus returns a gRPC status unchanged and makes any other error Unavailable, because a retry may
// help.
func asStatus(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.Error(codes.Unavailable, err.Error())
}
