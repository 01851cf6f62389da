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

// apiErrorOf converts an error to a response that says what went wrong and what
// to do.
func apiErrorOf(err error) apiError {
	if f, ok := errors.AsType[apiError](err); ok {
		return f
	}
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
	switch { // the texts of these say what to do
	case errors.Is(err, rollout.ErrInvalid):
		return invalid("%v", err)
	case errors.Is(err, rollout.ErrNotFound), errors.Is(err, rollout.ErrNoMachines):
		return fail(codes.NotFound, "%v", err)
	case errors.Is(err, rollout.ErrConflict):
		return fail(codes.FailedPrecondition, "%v", err)
	}
	if errors.Is(err, operator.ErrJoinedPause) { // the console knows this refusal by its code
		return fail(codes.AlreadyExists, "%v. If none of these reasons applies any more, give force", err)
	}
	if errors.Is(err, operator.ErrShorterHold) {
		return fail(codes.AlreadyExists, "%v. To shorten it, unhold the machine first", err)
	}
	if damaged, ok := errors.AsType[*slots.DamagedError](err); ok {
		if strings.HasPrefix(damaged.Key, rolloutKeys) {
			return fail(codes.FailedPrecondition, "%v: cancel the rollout, and start another", err)
		}
		if damaged.ID != "" {
			return fail(codes.FailedPrecondition, "%v: check the machine, and then unlock it with force", err)
		}
		return fail(codes.FailedPrecondition, "%v: if no newer version wrote it, delete the key and set the limits again", err)
	}
	if errors.Is(err, slots.ErrNotMissing) {
		return fail(codes.FailedPrecondition, "%v", err)
	}
	if errors.Is(err, slots.ErrName) || errors.Is(err, slots.ErrMax) || errors.Is(err, slots.ErrPolicy) { // their texts say what is allowed
		return invalid("%v", err)
	}
	for _, known := range []struct {
		is   error
		code codes.Code
		next string
	}{
		{slots.ErrNotHeld, codes.NotFound, "see plan for the machines that hold one"},
		{slots.ErrNotOnHold, codes.NotFound, "see plan for the holds"},
		{rpctypes.ErrUserEmpty, codes.InvalidArgument, "log in at /v3/auth/authenticate, and send the token in the header Authorization"},
		{rpctypes.ErrInvalidAuthToken, codes.Unauthenticated, "log in again"},
		{rpctypes.ErrAuthOldRevision, codes.InvalidArgument, "log in again"},
		{rpctypes.ErrUserNotFound, codes.FailedPrecondition, "log in as another user"},
		{rpctypes.ErrPermissionDenied, codes.PermissionDenied, "the role " + reserved.RoleOperator + " permits reading and writing all keys that start with " + keys + " and " + rolloutKeys},
		{context.DeadlineExceeded, codes.Unavailable, "check that a majority of the members is running, and try again"},
	} {
		if storeerr.Is(err, known.is) {
			return fail(known.code, "%v: %s", err, known.next)
		}
	}
	return fail(storeerr.Status(err).Code(), "%v", err)
}
