package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/plain"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
)

// UsageError reports an unknown flag or command, or a flag value of the wrong type.
func UsageError(cmd *cobra.Command, err error) error {
	return exit.WithAdvice(err, fmt.Sprintf("run '%s --help' for usage", cmd.CommandPath()))
}

// statusError is an error of gRPC. Its text begins with "rpc error" and a code, which tell a user nothing.
type statusError interface {
	error
	GRPCStatus() *status.Status
}

// ErrorText returns the text of an error without gRPC's code. It keeps what the wrapping errors say.
func ErrorText(err error) string {
	if failure, ok := errors.AsType[statusError](err); ok {
		return strings.Replace(err.Error(), failure.Error(), failure.GRPCStatus().Message(), 1)
	}
	return err.Error()
}

// Report writes err, with advice if there is any, and returns the exit code for it.
func Report(stderr io.Writer, err error, flags *pflag.FlagSet) int {
	if err == nil {
		return 0
	}
	if !errors.Is(err, exit.ErrReported) {
		text, advice := ErrorText(err), Advise(err)
		if text != context.DeadlineExceeded.Error() { // etcdctl prints these words alone, and scripts look for them
			text = plain.Text(text)
		}
		fmt.Fprintln(stderr, "Error:", text)
		for _, hint := range []string{advice, diagnose.Advise(err), environment.Origins(flags, text+" "+advice)} {
			if hint != "" {
				fmt.Fprintln(stderr, "Hint:", plain.Text(hint))
			}
		}
	}
	return exit.Code(err)
}

// Advise returns the advice of an error, or advice for errors with etcd's own texts, which contain none.
func Advise(err error) string {
	if advice, ok := exit.AdviceOf(err); ok {
		return advice
	}
	if IsJoining(err) {
		return waitsAdvice
	}
	if datatool.IsDiskFull(err) {
		return "the disk is full: enlarge the volume, or move files to another one, such as data that were put aside; then repeat the command"
	}
	for _, a := range []struct {
		err    error
		advice string
	}{
		{clientv3.ErrNoAvailableEndpoints, "--endpoints is empty; give the client URL of a member, such as http://127.0.0.1:2379"},
		{rpctypes.ErrCompacted, "the history before that revision is deleted; use a later revision, or leave out --rev to read the current state"},
		{rpctypes.ErrFutureRev, "the cluster has not reached that revision yet; `coordctl get -w json KEY` shows the current one in its header"},
		{rpctypes.ErrLeaseNotFound, "the lease has expired or was revoked; `coordctl lease list` shows the leases, `coordctl lease grant TTL` creates one"},
		{rpctypes.ErrLeaseTTLTooLarge, "the TTL is in seconds, at most 9000000000"},
		{rpctypes.ErrKeyNotFound, "--ignore-value and --ignore-lease work only on a key that exists; put the key without them first"},
		{rpctypes.ErrLeaseProvided, "give either --lease or --ignore-lease"},
		{rpctypes.ErrEmptyKey, "a key has at least one byte; for all keys use --prefix or --from-key with an empty key"},
		{rpctypes.ErrDuplicateKey, "a transaction may change a key only once in each branch"},
		{rpctypes.ErrTooManyOps, "split the transaction, or raise --max-txn-ops of the server"},
		{rpctypes.ErrRequestTooLarge, "split the request, or raise --max-request-bytes of the server"},
		{rpctypes.ErrNoSpace, "the store has reached its quota, or the disks are full. For full disks, `coordctl alarm list` names them and says what to do. For the quota: if `coordctl retention` is on, it says what the alarm waits for. Otherwise free space with `coordctl del`, `coordctl compaction` and `coordctl defrag`, or raise --quota-backend-bytes of the server; then run `coordctl alarm disarm`"},
		{rpctypes.ErrUserEmpty, "the cluster requires a user; add --user NAME:PASSWORD, or --credentials DIR if it has a secret"},
		{rpctypes.ErrAuthFailed, "check --user and --password"},
		{rpctypes.ErrAuthNotEnabled, "authentication is disabled in this cluster; leave out --user and --password"},
		{rpctypes.ErrInvalidAuthToken, "log in again; the token of --auth-jwt-token may have expired"},
		{rpctypes.ErrRootUserNotExist, "create the user first: coordctl user add root"},
		{rpctypes.ErrRootRoleNotExist, "give the user its role first: coordctl user grant-role root root"},
		{rpctypes.ErrUserNotFound, "`coordctl user list` shows the users"},
		{rpctypes.ErrUserAlreadyExist, "`coordctl user passwd NAME` changes the password of a user"},
		{rpctypes.ErrRoleNotFound, "`coordctl role list` shows the roles"},
		{rpctypes.ErrRoleAlreadyExist, "`coordctl role get NAME` shows what the role permits"},
		{rpctypes.ErrRoleNotGranted, "`coordctl user get NAME` shows the roles of a user"},
		{rpctypes.ErrPermissionNotGranted, "`coordctl role get NAME` shows the permissions of a role; revoke one with exactly the key and range that it shows"},
		{rpctypes.ErrMemberNotFound, "`coordctl member list` shows the members; an observer is none, and `coordctl member retire NAME` keeps it from becoming one"},
		{rpctypes.ErrMemberBadURLs, "a peer URL has a scheme, a host and a port, and no path, such as https://10.0.0.4:2380"},
		{rpctypes.ErrPeerURLExist, "another member has that peer URL; `coordctl member list` shows which"},
		{rpctypes.ErrMemberLearnerNotReady, "check that the learner's server runs, and try again when it has caught up"},
		{rpctypes.ErrMemberNotLearner, "this member votes already; `coordctl member list` shows the learners"},
		{rpctypes.ErrTooManyLearners, "promote or remove the existing learner first"},
		{rpctypes.ErrMemberNotEnoughStarted, "start the members that you added before you change the membership again"},
		{rpctypes.ErrUnhealthy, "some members do not answer; `coordctl endpoint health --cluster` shows which. Repair those first"},
		{rpctypes.ErrBadLeaderTransferee, "`coordctl member list` shows the members; a learner cannot become the leader"},
		{rpctypes.ErrDowngradeInProcess, "cancel the current downgrade first: coordctl downgrade cancel"},
		{rpctypes.ErrInvalidDowngradeTargetVersion, "the target is one minor version below the cluster's, for example 3.6 for 3.7"},
		{rpctypes.ErrNoLeader, NoLeaderAdvice},
		{recipes.ErrNoLimit, "give the semaphore a limit: --limit N, or coordctl semaphore limit NAME N"},
		{recipes.ErrWeightExceedsLimit, "ask for fewer slots, or raise the limit: coordctl semaphore limit NAME N"},
		{recipes.ErrPartiesDiffer, "all parties of a barrier must give the same --parties"},
		{recipes.ErrNoLatch, "create the latch first: coordctl latch set NAME COUNT"},
		{recipes.ErrLatchCount, "to change the count, delete the latch first: coordctl latch delete NAME"},
		{rpctypes.ErrTimeout, "the members did not agree in time: most of them must run; `coordctl status` names those that are missing"},
	} {
		if storeerr.Is(err, a.err) {
			return a.advice
		}
	}
	if storeerr.KindOf(err) == storeerr.Interrupted {
		return interruptedAdvice
	}
	return ""
}

// IfUnimplemented returns instead if err says that the server does not know the request, and otherwise err.
func IfUnimplemented(err, instead error) error {
	if status.Code(err) == codes.Unimplemented {
		return instead
	}
	return err
}

// IsUnreachable reports whether err means that no response came.
func IsUnreachable(err error) bool {
	_, refused := errors.AsType[*diagnose.RefusedError](err)
	return refused || (storeerr.KindOf(err) == storeerr.Unanswered && !storeerr.IsAccess(err))
}
