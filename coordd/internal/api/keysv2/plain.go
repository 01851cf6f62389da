package keysv2

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/storeerr"
)

// httpError is an error answer outside of /v2/keys.
type httpError struct {
	status int
	Text   string `json:"message"`
}

func (p httpError) Error() string { return p.Text }

var errInvalidJSON = httpError{http.StatusBadRequest, "Invalid JSON in request body."}

// answer answers a request outside of /v2/keys. The body is text, or a value to encode in JSON; nil means no body.
type answer = func(ctx context.Context, r *http.Request) (status int, body any, err error)

// plain serves requests outside of /v2/keys. Before a change it checks whether the caller may
// make the request admin, so that callers without that permission learn nothing else.
func (h *Handler) plain(admin proto.Message, answer answer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		bounded, cancel := context.WithTimeout(r.Context(), h.cfg.RequestTimeout)
		defer cancel()
		r = r.WithContext(bounded)
		r.Body = http.MaxBytesReader(w, r.Body, int64(h.cfg.MaxRequestBytes))
		var status int
		var body any
		ctx, err := h.asUser(r)
		if err == nil && r.Method != http.MethodGet && r.Method != http.MethodHead {
			err = h.check(ctx, admin)
		}
		if err == nil {
			status, body, err = answer(ctx, r)
		}
		if err != nil {
			p := h.httpErrorOf(r, err)
			status, body = p.status, p
		}
		sendPlain(w, status, body)
	}
}

// sendPlain sends an answer as plain describes it.
func sendPlain(w http.ResponseWriter, status int, body any) {
	kind, encoded := "application/json", []byte(nil)
	if text, ok := body.(string); ok {
		kind, encoded = "text/plain; charset=utf-8", []byte(text)
	} else if body != nil {
		encoded, _ = json.Marshal(body) // text and numbers cannot fail
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(status)
	w.Write(encoded)
}

// httpErrorOf translates errors of the v3 services to those of etcd's v2 API.
func (h *Handler) httpErrorOf(r *http.Request, err error) httpError {
	if p, ok := errors.AsType[httpError](err); ok {
		return p
	}
	if storeerr.IsAccess(err) {
		return httpError{http.StatusUnauthorized, "Insufficient credentials"}
	}
	name, id := r.PathValue("name"), memberOf(r)
	noMember := httpError{http.StatusNotFound, "No such member: " + id}
	if number, _ := strconv.ParseUint(id, 16, 64); h.cfg.Store.Removed(number) { // 0 is never a member's id
		noMember = httpError{http.StatusGone, "Member permanently removed: " + id}
	}
	noRoot := httpError{http.StatusConflict, "auth: No root user available, please create one"}
	for known, p := range map[error]httpError{
		rpctypes.ErrGRPCUserNotFound:     {http.StatusNotFound, "auth: User " + name + " does not exist."},
		rpctypes.ErrGRPCUserAlreadyExist: {http.StatusConflict, "auth: User " + name + " already exists."},
		rpctypes.ErrGRPCRoleNotFound:     noRole(name),
		rpctypes.ErrGRPCRoleAlreadyExist: {http.StatusConflict, "auth: Role " + name + " already exists."},
		rpctypes.ErrGRPCRootUserNotExist: noRoot,
		rpctypes.ErrGRPCRootRoleNotExist: noRoot,
		rpctypes.ErrGRPCRequestTooLarge:  {http.StatusRequestEntityTooLarge, "The request is too large."},
		rpctypes.ErrGRPCMemberNotFound:   noMember,
		rpctypes.ErrGRPCPeerURLExist:     {http.StatusConflict, "membership: peerURL exists"},
		rpctypes.ErrGRPCMemberBadURLs:    {http.StatusBadRequest, "URL address is not host:port"},
	} {
		if storeerr.Is(err, known) {
			return p
		}
	}
	return httpError{http.StatusInternalServerError, storeerr.Status(err).Message()}
}
