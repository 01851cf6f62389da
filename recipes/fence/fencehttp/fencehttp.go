// Package fencehttp carries fencing tokens in HTTP requests. A client transport sends the token of the request's
// context. A middleware receives it, refuses tokens that are already known to be stale, and puts the token into the
// handler's context.
//
// The middleware refuses early and saves work. It does not protect the resource, because the handler may be superseded
// between the check and its write. Make the check that protects it together with the write: in the transaction
// (fencesql), under the file's lock (fencefile) or, for a resource within this process, in fence.Guard.Do.
//
// If the data lives outside the process, a read must raise the stored mark too, or the former holder can still write
// through another replica. Use fence.NewConfirmedGuard with a function that calls the Advance of fencesql or fencefile.
// fence.NewGuard is only for data that lives in one process. recipes/examples/account is a complete service.
package fencehttp

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/coordd/coordd/recipes/fence"
)

// Header is the request header with the text form of the token.
const Header = "Fencing-Token"

// ErrMissing is the error for a request without a token.
var ErrMissing = errors.New("fencehttp: no " + Header + " header")

// Handler returns next behind a check of the request's token. It answers 428 without a token, 400 if the token is
// malformed or there are several, 412 if the token was superseded or belongs to something else, and 503 for
// fence.ErrTryAgain. It waits for a function that runs in the guard's Do. next gets the token from fence.FromContext. With
// a nil guard, Handler checks only that there is a well-formed token.
//
// Handler raises the guard's mark when next answers with 2xx or 304, on reads too. Any other answer may refuse the sender,
// and leaves the guard as it was. So a handler whose 404 or redirect is a read, or whose work outlasts its answer, first
// calls the guard's Advance. Anybody can make a token that supersedes all others: next must not answer strangers with
// success, unless the guard confirms tokens.
func Handler(guard *fence.Guard, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, err := parse(r.Header.Values(Header))
		if err != nil {
			http.Error(w, err.Error(), Status(err))
			return
		}
		r = r.WithContext(fence.NewContext(r.Context(), token))
		if guard == nil {
			next.ServeHTTP(w, r)
			return
		}
		ctx, request, err := guard.Begin(r.Context(), token)
		if err != nil {
			http.Error(w, err.Error(), Status(err))
			return
		}
		defer request.End()
		answer := &response{ResponseWriter: w, request: request}
		next.ServeHTTP(answer, r.WithContext(ctx))
		if r.Context().Err() == nil { // an empty answer is a success, unless next has only seen that the sender left
			_ = answer.begin(http.StatusOK) // it sends its own error
		}
	})
}

func parse(values []string) (fence.Token, error) {
	switch len(values) {
	case 0:
		return fence.Token{}, ErrMissing
	case 1:
		return fence.Parse(values[0])
	}
	return fence.Token{}, errors.Join(fence.ErrMalformed, errors.New("fencehttp: several "+Header+" headers"))
}

// Status returns the HTTP status for err: 428, 400, 412 or 503 for the errors of tokens, 500 for all others. A
// handler answers with it when the check beside its write refuses the token.
func Status(err error) int {
	switch {
	case errors.Is(err, ErrMissing):
		return http.StatusPreconditionRequired
	case errors.Is(err, fence.ErrMalformed):
		return http.StatusBadRequest
	case errors.Is(err, fence.ErrStale), errors.Is(err, fence.ErrIncomparable):
		return http.StatusPreconditionFailed
	case errors.Is(err, fence.ErrTryAgain):
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}

// Transport sends the token of the request's context, and replaces a token that the request already has. Requests
// without a token in their context pass unchanged. It is safe for concurrent use.
type Transport struct {
	Base http.RoundTripper // http.DefaultTransport if nil
}

// RoundTrip sends r.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if token, ok := fence.FromContext(r.Context()); ok {
		r = r.Clone(r.Context()) // a RoundTripper must not change the caller's request
		r.Header.Set(Header, token.String())
	}
	return cmp.Or(t.Base, http.DefaultTransport).RoundTrip(r)
}
