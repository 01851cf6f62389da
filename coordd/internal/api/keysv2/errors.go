package keysv2

import (
	"errors"
	"net/http"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Error is the error answer that clients get.
type Error struct {
	errorCode
	Cause string `json:"cause,omitempty"`
	Index int64  `json:"index"` // the store's revision; 0 if the store was not read
}

func (e *Error) Error() string { return e.Message + " (" + e.Cause + ")" }

// errorCode is one of etcd's error codes, with its message and HTTP status.
type errorCode struct {
	Code    int    `json:"errorCode"`
	Message string `json:"message"`
	status  int
}

var (
	codeKeyNotFound       = errorCode{100, "Key not found", http.StatusNotFound}
	codeCompareFailed     = errorCode{101, "Compare failed", http.StatusPreconditionFailed}
	codeNotFile           = errorCode{102, "Not a file", http.StatusForbidden}
	codeNotDirectory      = errorCode{104, "Not a directory", http.StatusBadRequest}
	codeExists            = errorCode{105, "Key already exists", http.StatusPreconditionFailed}
	codeRootReadOnly      = errorCode{107, "Root is read only", http.StatusBadRequest}
	codeNotEmpty          = errorCode{108, "Directory not empty", http.StatusForbidden}
	codeUnauthorized      = errorCode{110, "The request requires user authentication", http.StatusUnauthorized}
	codePrevValueRequired = errorCode{201, "PrevValue is Required in POST form", http.StatusBadRequest}
	codeTTLNaN            = errorCode{202, "The given TTL in POST form is not a number", http.StatusBadRequest}
	codeIndexNaN          = errorCode{203, "The given index in POST form is not a number", http.StatusBadRequest}
	codeInvalidField      = errorCode{209, "Invalid field", http.StatusBadRequest}
	codeInvalidForm       = errorCode{210, "Invalid POST form", http.StatusBadRequest}
	codeTooLarge          = errorCode{210, "Invalid POST form", http.StatusRequestEntityTooLarge} // etcd accepts values of any size
	codeRefreshValue      = errorCode{211, "Value provided on refresh", http.StatusBadRequest}
	codeRefreshTTL        = errorCode{212, "A TTL must be provided on refresh", http.StatusBadRequest}
	codeRaftInternal      = errorCode{300, "Raft Internal Error", http.StatusInternalServerError}
	codeLeaderElect       = errorCode{301, "During Leader Election", http.StatusInternalServerError}
	codeIndexCleared      = errorCode{401, "The event in requested index is outdated and cleared", http.StatusBadRequest}
)

func fail(code errorCode, cause string, index int64) *Error { return &Error{code, cause, index} }

// isCode reports whether err is an Error with one of the codes.
func isCode(err error, known ...errorCode) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && slices.Contains(known, e.errorCode)
}

// errorOf converts an error of the v3 services to the client's error.
func errorOf(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	text := statusOf(err).Message()
	switch {
	case isUnauthorized(err):
		return fail(codeUnauthorized, "Insufficient credentials", 0)
	case isError(err, rpctypes.ErrGRPCRequestTooLarge):
		return fail(codeTooLarge, text, 0)
	case isError(err, rpctypes.ErrGRPCNoLeader), isError(err, rpctypes.ErrGRPCLeaderChanged):
		return fail(codeLeaderElect, text, 0)
	}
	return fail(codeRaftInternal, text, 0)
}

// isUnauthorized reports whether an error concerns the caller's identity or permissions.
func isUnauthorized(err error) bool {
	code := statusOf(err).Code()
	return code == codes.PermissionDenied || code == codes.Unauthenticated ||
		isError(err, rpctypes.ErrGRPCUserEmpty) || isError(err, rpctypes.ErrGRPCAuthFailed)
}

// isRefusal reports whether an error proves that nothing was written.
func isRefusal(err error) bool {
	switch statusOf(err).Code() {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated, codes.ResourceExhausted, codes.FailedPrecondition:
		return true
	}
	_, isOurs := errors.AsType[*Error](err)
	return isOurs
}

// statusOf returns the gRPC status of an error. Those of [RebootLock] may come from etcd's client.
func statusOf(err error) *status.Status {
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return status.New(e.Code(), e.Error())
	}
	return status.Convert(err)
}

// isError reports whether an error has the message of a known one. Codes are not enough, because many
// errors share one.
func isError(err, known error) bool {
	return err != nil && statusOf(err).Message() == status.Convert(known).Message()
}
