package webapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
)

// This file turns errors into responses. The packages below say what is wrong, but not which route or field helps, so the advice for
// clients of this API is added here.

// apiError is the body of a response that reports an error, in the form of the JSON API of the store.
type apiError struct {
	status  int
	Code    codes.Code `json:"code"`
	Message string     `json:"message"`
}

func (f apiError) Error() string { return f.Message }

func fail(code codes.Code, format string, args ...any) apiError {
	return apiError{runtime.HTTPStatusFromCode(code), code, fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) apiError {
	return fail(codes.InvalidArgument, format, args...)
}

// Errors in requests that package slots does not check.
var (
	errNoRoute   = fail(codes.NotFound, "no such route: use groups, plan, watch, explain, history, pause, resume, set-max, set-schedule, hold, unhold, unlock, forget or rollout/… below "+base)
	errMethod    = apiError{http.StatusMethodNotAllowed, codes.Unimplemented, "wrong method: what changes something needs POST, and all else GET or POST"}
	errTooLarge  = apiError{http.StatusRequestEntityTooLarge, codes.InvalidArgument, "the body is too large: shorten the reason"}
	errNoMachine = invalid("machine is missing: give a machine id or a hostname")
	errNoReason  = invalid("reason is missing: say why, for those who read the history")
	errSlotEnded = fail(codes.NotFound, "the machine no longer has this slot. Nothing was changed: look at the current state, and decide again")
	errStops     = fail(codes.Unavailable, "this member stops: ask another one")
	errBusy      = fail(codes.ResourceExhausted, "too many answers wait for their clients: try again later")
)

// knownErrors has the code of each error that a request can cause, and what follows its text. The text of some has advice already.
var knownErrors = []struct {
	is     error
	code   codes.Code
	advice string
}{
	{rollout.ErrInvalid, codes.InvalidArgument, ""},
	{rollout.ErrNotFound, codes.NotFound, ""},
	{rollout.ErrNoMachines, codes.NotFound, ""},
	{rollout.ErrConflict, codes.FailedPrecondition, ""},

	// The console knows the first of these by its code.
	{operator.ErrJoinedPause, codes.AlreadyExists, ". If none of these reasons applies any more, give force"},
	{operator.ErrShorterHold, codes.AlreadyExists, ". To shorten it, unhold the machine first"},

	{slots.ErrNotMissing, codes.FailedPrecondition, ""},
	{slots.ErrName, codes.InvalidArgument, ""},
	{slots.ErrMax, codes.InvalidArgument, ""},
	{slots.ErrPolicy, codes.InvalidArgument, ""},
	{slots.ErrNotHeld, codes.NotFound, ": see plan for the machines that hold one"},
	{slots.ErrNotOnHold, codes.NotFound, ": see plan for the holds"},

	{rpctypes.ErrUserEmpty, codes.InvalidArgument, ": log in at /v3/auth/authenticate, and send the token in the header Authorization"},
	{rpctypes.ErrInvalidAuthToken, codes.Unauthenticated, ": log in again"},
	{rpctypes.ErrAuthOldRevision, codes.InvalidArgument, ": log in again"},
	{rpctypes.ErrUserNotFound, codes.FailedPrecondition, ": log in as another user"},
	{rpctypes.ErrPermissionDenied, codes.PermissionDenied, ": the role " + reserved.RoleOperator + " permits reading and writing all keys that start with " + keys + " and " + rolloutKeys},
	{context.DeadlineExceeded, codes.Unavailable, ": check that a majority of the members is running, and try again"},
}

// apiErrorOf converts an error to a response that says what went wrong and what to do.
func apiErrorOf(err error) apiError {
	if f, ok := errors.AsType[apiError](err); ok {
		return f
	}

	// These errors are known by their types.
	if changed, ok := errors.AsType[*operator.ChangedError](err); ok {
		return fail(codes.Aborted, "%v", changed)
	}
	if _, ok := errors.AsType[*operator.DroppedBlackoutsError](err); ok {
		return fail(codes.AlreadyExists, "%v. Add them to the list, or clear it first with []", err)
	}
	if _, ok := errors.AsType[*operator.UnusedGroupError](err); ok {
		return fail(codes.FailedPrecondition, "%v. To stop them, give group or cluster", err)
	}
	if name, ok := errors.AsType[*plan.NameError](err); ok {
		if name.Found == 0 {
			return fail(codes.NotFound, "%v: see plan for its machines", err)
		}
		return fail(codes.FailedPrecondition, "%v: give the machine id", err)
	}

	// The way out of an unreadable key depends on what it held: a rollout, the slot of a machine, or limits.
	if damaged, ok := errors.AsType[*slots.DamagedError](err); ok {
		if strings.HasPrefix(damaged.Key, rolloutKeys) {
			return fail(codes.FailedPrecondition, "%v: cancel the rollout, and start another", err)
		}
		if damaged.ID != "" {
			return fail(codes.FailedPrecondition, "%v: check the machine, and then unlock it with force", err)
		}
		return fail(codes.FailedPrecondition, "%v: if no newer version wrote it, delete the key and set the limits again", err)
	}

	for _, known := range knownErrors {
		if storeerr.Is(err, known.is) {
			return fail(known.code, "%v%s", err, known.advice)
		}
	}
	return fail(storeerr.Status(err).Code(), "%v", err)
}
