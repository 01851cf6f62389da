package keysv2

import (
	"errors"
	"net/http"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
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
	text := storeerr.Status(err).Message()
	switch {
	case storeerr.IsAccess(err):
		return fail(codeUnauthorized, "Insufficient credentials", 0)
	case storeerr.Is(err, rpctypes.ErrGRPCRequestTooLarge):
		return fail(codeTooLarge, text, 0)
	case storeerr.Is(err, rpctypes.ErrGRPCNoLeader), storeerr.Is(err, rpctypes.ErrGRPCLeaderChanged):
		return fail(codeLeaderElect, text, 0)
	}
	return fail(codeRaftInternal, text, 0)
}

// isRefusal reports whether an error proves that nothing was written. Unlike etcd, a full coordd writes nothing.
func isRefusal(err error) bool {
	_, isOurs := errors.AsType[*Error](err)
	return isOurs || !storeerr.MayHaveApplied(err) || storeerr.KindOf(err) == storeerr.Full
}
