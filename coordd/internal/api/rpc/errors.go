package rpc

import (
	"errors"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/token"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// wireErrors maps internal errors to the errors that etcd's clients get. Clients compare code and text, and retry on
// Unavailable.
var wireErrors = []struct{ inside, wire error }{
	{kvcore.ErrEmptyKey, rpctypes.ErrGRPCEmptyKey},
	{kvcore.ErrKeyNotFound, rpctypes.ErrGRPCKeyNotFound},
	{kvcore.ErrValueProvided, rpctypes.ErrGRPCValueProvided},
	{kvcore.ErrLeaseProvided, rpctypes.ErrGRPCLeaseProvided},
	{kvcore.ErrTooManyOps, rpctypes.ErrGRPCTooManyOps},
	{kvcore.ErrDuplicateKey, rpctypes.ErrGRPCDuplicateKey},
	{kvcore.ErrInvalidSort, rpctypes.ErrGRPCInvalidSortOption},
	{kvcore.ErrCompacted, rpctypes.ErrGRPCCompacted},
	{kvcore.ErrFutureRevision, rpctypes.ErrGRPCFutureRev},
	{kvcore.ErrLeaseNotFound, rpctypes.ErrGRPCLeaseNotFound},
	{kvcore.ErrLeaseExists, rpctypes.ErrGRPCLeaseExist},
	{kvcore.ErrLeaseTTLTooLarge, rpctypes.ErrGRPCLeaseTTLTooLarge},
	{kvcore.ErrMalformed, status.Error(codes.InvalidArgument, "etcdserver: malformed request")},
	{kvcore.ErrNoSpace, rpctypes.ErrGRPCNoSpace},
	{kvcore.ErrTooManyLimits, status.Error(codes.ResourceExhausted, "coordd: 10000 prefixes have a limit already; end some of them")},
	{kvcore.ErrCorrupt, rpctypes.ErrGRPCCorrupt},
	{kvcore.ErrResponseLost, status.Error(codes.Internal, "coordd: the request has succeeded, but its large answer was compacted before it could be sent")},
	{kvcore.ErrClosed, rpctypes.ErrGRPCStopped},

	{kvcore.ErrMemberExists, rpctypes.ErrGRPCMemberExist},
	{kvcore.ErrMemberNotFound, rpctypes.ErrGRPCMemberNotFound},
	{kvcore.ErrMemberRemoved, rpctypes.ErrGRPCMemberNotFound},
	{kvcore.ErrPeerURLExists, rpctypes.ErrGRPCPeerURLExist},
	{kvcore.ErrNotLearner, rpctypes.ErrGRPCMemberNotLearner},
	{kvcore.ErrTooManyLearners, rpctypes.ErrGRPCTooManyLearners},
	{kvcore.ErrLastVoter, rpctypes.ErrGRPCMemberNotEnoughStarted},
	{kvcore.ErrForcedAway, rpctypes.ErrGRPCUnhealthy}, // a change from before --force-new-cluster: no client waits for it
	{ErrNoSuccessor, rpctypes.ErrGRPCUnhealthy},
	{kvcore.ErrVoterCount, status.Error(codes.InvalidArgument, "coordd: the number of voters must be 1, 3, 5 or 7")},
	{kvcore.ErrNoWait, status.Error(codes.InvalidArgument, "coordd: a voter must be silent for at least a second before another machine gets its vote")},
	{kvcore.ErrNoVoterPolicy, status.Error(codes.FailedPrecondition, "coordd: the number of voters is not set yet; set it first, for example with coordctl member keep --voters 3")},
	{kvcore.ErrNotBarred, status.Error(codes.NotFound, "coordd: no machine with this name is kept from voting")},

	{auth.ErrDenied, rpctypes.ErrGRPCPermissionDenied},
	{auth.ErrInvalidManagement, rpctypes.ErrGRPCInvalidAuthMgmt},
	{auth.ErrInvalidToken, rpctypes.ErrGRPCInvalidAuthToken},
	{auth.ErrNameTooLong, rpctypes.ErrGRPCRequestTooLarge},
	{auth.ErrNoPasswordUser, status.Error(codes.Unknown, "auth: authentication failed, password was given for no password user")},
	{auth.ErrNoRootRole, rpctypes.ErrGRPCRootRoleNotExist},
	{auth.ErrNoRootUser, rpctypes.ErrGRPCRootUserNotExist},
	{auth.ErrNotEnabled, rpctypes.ErrGRPCAuthNotEnabled},
	{auth.ErrOldRevision, rpctypes.ErrGRPCAuthOldRevision},
	{auth.ErrPermissionNotGiven, rpctypes.ErrGRPCPermissionNotGiven},
	{auth.ErrPermissionNotGranted, rpctypes.ErrGRPCPermissionNotGranted},
	{auth.ErrRoleEmpty, rpctypes.ErrGRPCRoleEmpty},
	{auth.ErrRoleExists, rpctypes.ErrGRPCRoleAlreadyExist},
	{auth.ErrRoleNotFound, rpctypes.ErrGRPCRoleNotFound},
	{auth.ErrRoleNotGranted, rpctypes.ErrGRPCRoleNotGranted},
	{auth.ErrUserEmpty, rpctypes.ErrGRPCUserEmpty},
	{auth.ErrUserExists, rpctypes.ErrGRPCUserAlreadyExist},
	{auth.ErrUserNotFound, rpctypes.ErrGRPCUserNotFound},
	{auth.ErrWrongPassword, rpctypes.ErrGRPCAuthFailed},
	{token.ErrVerifyOnly, status.Error(codes.Unknown, "auth: token signing attempted with verify-only key")},
	{backend.ErrBusy, status.Error(codes.FailedPrecondition, "coordd: a defragmentation of this member is already running")},
	{backend.ErrNoRoom, status.Error(codes.FailedPrecondition, "coordd: not enough free disk space for a copy of the store: enlarge the volume, or delete files of other programs from it. "+
		"Or delete keys and compact first; the names of deleted keys stay until you compact after a later write")},

	{lease.ErrNotFound, rpctypes.ErrGRPCLeaseNotFound},
	{lease.ErrNotPromoted, rpctypes.ErrGRPCLeaderChanged},

	{raftnode.ErrTransferFailed, status.Error(codes.Unknown, "etcdserver: request timed out, leader transfer took too long")},
	{raftnode.ErrNotLeader, rpctypes.ErrGRPCLeaderChanged},
	{raftnode.ErrNoLeader, rpctypes.ErrGRPCNoLeader},
	{raftnode.ErrLeaderChanged, rpctypes.ErrGRPCLeaderChanged},
	{raftnode.ErrStopped, rpctypes.ErrGRPCStopped},
	{raftnode.ErrTimeout, rpctypes.ErrGRPCTimeout},
	{raftnode.ErrTooManyRequests, rpctypes.ErrGRPCRequestTooManyRequests},
	{raftnode.ErrTooLarge, rpctypes.ErrGRPCRequestTooLarge},

	{recipes.ErrLost, status.Error(codes.Unknown, "mutex: session is expired")},
	{recipes.ErrNoLeader, status.Error(codes.Unknown, "election: no leader")},
}

// wireErrorOf returns the error of a method as clients get it. coord.v1 is not part of etcd's API: its errors keep their
// text.
func wireErrorOf(method string, err error) error {
	switch {
	case strings.HasPrefix(method, "/v3electionpb.") && errors.Is(err, recipes.ErrLost):
		return status.Error(codes.Unknown, "election: not leader")
	case !strings.HasPrefix(method, "/coord.v1."):
	case isAny(err, recipes.ErrInvalidName, recipes.ErrWrongToken, fence.ErrMalformed):
		return status.Error(codes.InvalidArgument, err.Error())
	case isAny(err, recipes.ErrLocked, recipes.ErrAttemptTaken):
		return status.Error(codes.AlreadyExists, err.Error())
	case isAny(err, recipes.ErrWeightExceedsLimit, recipes.ErrNoLimit, recipes.ErrRanInFuture):
		return status.Error(codes.FailedPrecondition, err.Error())
	case isAny(err, recipes.ErrLost, recipes.ErrLeaseGone): // before ErrKeyDeleted, which may be its cause
		return status.Error(codes.Aborted, err.Error())
	case isAny(err, recipes.ErrNoCandidate, recipes.ErrNoLeader, recipes.ErrKeyDeleted):
		return status.Error(codes.NotFound, err.Error())
	}
	return storeerr.Repeatable(method, WireError(err))
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

type statusError interface {
	error
	GRPCStatus() *status.Status
}

// WireError returns err as clients get it. A gRPC status in err stays as it is, an error in wireErrors becomes its
// entry, a context error becomes its gRPC code, and any other one Unknown.
func WireError(err error) error {
	if err == nil {
		return nil
	}
	if decided, ok := errors.AsType[statusError](err); ok {
		return decided
	}
	if answered, ok := errors.AsType[rpctypes.EtcdError](err); ok { // from a client in this process: see ConnFor
		return status.Error(answered.Code(), answered.Error())
	}
	if limit, ok := errors.AsType[*kvcore.LimitError](err); ok {
		// Not etcd's "database space exceeded": its remedies are for the whole store. Nor Unavailable: clients would repeat it.
		return status.Error(codes.ResourceExhausted, "coordd: "+limit.Error()+"; coordctl du shows what fills it, coordctl limit changes its limit")
	}
	for _, e := range wireErrors {
		if errors.Is(err, e.inside) {
			return e.wire
		}
	}
	return status.FromContextError(err).Err()
}

// ErrNoSuccessor says that a leader has nobody to transfer its leadership to.
var ErrNoSuccessor = errors.New("rpc: no other voter is connected")
