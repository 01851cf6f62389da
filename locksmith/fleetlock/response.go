package fleetlock

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
)

// response is the status and the body of a reply. One that refuses a request is also its error.
type response struct {
	status int
	Kind   string `json:"kind,omitempty"`
	Value  string `json:"value,omitempty"`
}

func (a *response) Error() string { return a.Value }

// All kinds of error. The comments go into the manual. Those without a text get that of their cause.
var (
	// No slot is free. Zincati retries after five minutes.
	errFull = &response{http.StatusConflict, "failed_lock_semaphore_full", ""}
	// A rule such as a pause, a zone limit or the store's quorum forbids the reboot now.
	errRefused = &response{http.StatusConflict, "failed_lock_refused", ""}
	// The store has no quorum, or does not answer. Try again.
	errUnavailable = &response{http.StatusServiceUnavailable, "store_unavailable", ""}
	// The group is not in --fleet-lock-groups, or in --groups of 'locksmithctl serve'.
	errGroup = &response{http.StatusBadRequest, "unknown_group", "unknown group"}
	// The request is malformed, and `value` says how.
	errBody = &response{http.StatusBadRequest, "invalid_request", "invalid FleetLock request"}
	// The body of the request is too large.
	errTooLarge = &response{http.StatusRequestEntityTooLarge, "invalid_request", "the request body is too large"}
	// The request lacks the header `fleet-lock-protocol: true`.
	errHeader = &response{http.StatusBadRequest, "missing_fleet_lock_header", "the header fleet-lock-protocol: true is missing"}
	// The token is missing or wrong.
	errToken = &response{http.StatusUnauthorized, "unauthorized", "a valid token is required, as bearer token or as password of basic authentication"}
	// The request has no user in the store, or that user lacks the role `reboots`.
	errDenied = &response{http.StatusForbidden, "permission_denied", ""}
	// The path is wrong.
	errNotFound = &response{http.StatusNotFound, "not_found", "not found: use /v1/pre-reboot or /v1/steady-state below the base URL"}
	// The method is not POST.
	errMethod = &response{http.StatusMethodNotAllowed, "method_not_allowed", "use POST"}
	// The server's log has the cause.
	errInternal = &response{http.StatusInternalServerError, "internal_error", "internal error; see the server's log"}
)

func (a *response) saying(text string) response { return response{a.status, a.Kind, text} }

const (
	maxValueBytes  = 1 << 10 // of the text in a response
	maxNamedHolder = 5       // holders that a response names
)

const accessAdvice = "; the client's certificate, --fleet-lock-user of coordd or --credentials of locksmithctl serve must name a user with the role " + reserved.RoleReboots

// responseFor converts an error to a response. There are few kinds, because clients use them as labels of metrics.
func responseFor(err error) response {
	text := line.Of(err.Error(), maxValueBytes)
	kind := storeerr.KindOf(err)
	_, isNotAdmitted := errors.AsType[*pipeline.RefusedError](err)
	switch refused, ok := errors.AsType[*response](err); {
	case ok:
		return refused.saying(text)
	case errors.Is(err, slots.ErrName):
		return errBody.saying(text)
	case errors.Is(err, slots.ErrFull):
		return errFull.saying(text)
	case isNotAdmitted, errors.Is(err, slots.ErrRefused), errors.Is(err, slots.ErrNotHeld),
		errors.Is(err, quorum.ErrMembersHidden):
		return errRefused.saying(text)
	case storeerr.IsAccess(err), storeerr.Is(err, rpctypes.ErrUserNotFound):
		return errDenied.saying(text + accessAdvice)
	case storeerr.IsTransient(err), kind == storeerr.Canceled, kind == storeerr.Full, kind == storeerr.Learner, kind == storeerr.Corrupt:
		return errUnavailable.saying(text)
	}
	// An internal error, which may name files, only goes to its log.
	return *errInternal
}

func (a response) write(w http.ResponseWriter) {
	body, _ := json.Marshal(a) // two strings can always be encoded
	header := w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("X-Content-Type-Options", "nosniff")
	switch a.status {
	case http.StatusMethodNotAllowed:
		header.Set("Allow", http.MethodPost)
	case http.StatusUnauthorized:
		header.Add("WWW-Authenticate", `Basic realm="fleetlock"`)
		header.Add("WWW-Authenticate", "Bearer")
	}
	w.WriteHeader(a.status)
	_, _ = w.Write(append(body, '\n')) // an error means that the client has gone
}

// withHolders adds the holders to the error of a full group. People then see in the client's log why a
// machine does not reboot.
func withHolders(err error) error {
	full, ok := errors.AsType[*slots.RefusedError](err)
	if !ok || full.Kind != slots.RefusedFull {
		return err
	}
	var holders []string
	for _, r := range full.WaitsFor {
		if r.Slot == nil { // the error names it
			continue
		}
		holders = append(holders, fmt.Sprintf("%s since %s", r.ID, human.Time(r.Since.UTC())))
	}
	if len(holders) == 0 {
		return err
	}
	return fmt.Errorf("%w; held by %s", err, line.Few(holders, ", ", maxNamedHolder))
}
