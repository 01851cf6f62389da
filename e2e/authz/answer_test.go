//go:build long

package authz

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
)

// answer is the kind of response that a caller gets.
type answer string

const (
	served      answer = "served"
	noUser      answer = "refused without a user"
	badToken    answer = "refused with a bad token or password"
	denied      answer = "refused without permission"
	noToken     answer = "refused without a token of FleetLock"
	unavailable answer = "unavailable"
)

// wire describes each answer as clients see it: by code and text over gRPC and the JSON gateway, by status and body on
// other HTTP routes. The v2 API has the same status and body for all refusals.
var wire = map[answer]struct {
	code   codes.Code
	text   string
	status int
	body   string
}{
	served:      {code: codes.OK, status: http.StatusOK},
	noUser:      {codes.InvalidArgument, "etcdserver: user name is empty", http.StatusUnauthorized, "Insufficient credentials"},
	badToken:    {codes.Unauthenticated, "etcdserver: invalid auth token", http.StatusUnauthorized, "Insufficient credentials"},
	denied:      {codes.PermissionDenied, "etcdserver: permission denied", http.StatusUnauthorized, "Insufficient credentials"},
	noToken:     {status: http.StatusUnauthorized, body: `"kind":"unauthorized"`},
	unavailable: {code: codes.Unavailable, status: http.StatusServiceUnavailable},
}

// reply is a received response.
type reply struct {
	code   codes.Code
	status int // of an HTTP route without codes; 0: code is set
	text   string
	head   bool // the request was a HEAD, so there is no text
}

// String returns the code or status and the beginning of the text.
func (r reply) String() string {
	text := strings.Join(strings.Fields(r.text), " ")
	text = text[:min(len(text), 100)]
	if r.status != 0 {
		return fmt.Sprintf("%d %q", r.status, text)
	}
	return fmt.Sprintf("%s %q", r.code, text)
}

// is reports whether the reply is the given kind of answer.
func (r reply) is(a answer) bool {
	w := wire[a]
	switch {
	case r.status == 0:
		return r.code == w.code && strings.Contains(r.text, w.text)
	case a == served:
		return r.status/100 == 2
	case a == unavailable && r.status == http.StatusInternalServerError: // as in etcd's v2 API
		return r.head || strings.Contains(r.text, "has not caught up")
	}
	return r.status == w.status && (r.head || strings.Contains(r.text, w.body))
}

// wasDone reports whether the caller was permitted, but the request failed because an earlier request has had the same
// effect, or because only the leader can serve it.
func (r reply) wasDone() bool {
	if r.status == 0 {
		return slices.Contains([]codes.Code{codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.OutOfRange, codes.Aborted}, r.code)
	}
	return slices.Contains([]int{http.StatusForbidden, http.StatusNotFound, http.StatusConflict}, r.status)
}

// serves reports whether a reply is what permitted callers get.
func (r rule) serves(got reply) bool {
	if r.fails == "" {
		return got.is(served)
	}
	return strings.Contains(got.text, r.fails)
}

// atJoining returns the answer of a member that has not caught up.
func (r rule) atJoining(as caller) answer {
	switch {
	case r.joining != "":
		return r.joining
	case r.gets[as] == served:
		return unavailable
	}
	return r.gets[as]
}
