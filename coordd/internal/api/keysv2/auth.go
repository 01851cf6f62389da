package keysv2

import (
	"context"
	"net/http"
	"path"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// routeAuth serves the paths below /v2/auth. As in etcd, a wrong path or method is refused before the caller is checked.
func (h *Handler) routeAuth() {
	h.mux.HandleFunc("/v2/auth/enable", func(w http.ResponseWriter, r *http.Request) {
		if !allow(w, r, http.MethodGet, http.MethodPut, http.MethodDelete) {
			return
		}
		if r.Method == http.MethodGet {
			r.Header.Del("Authorization") // as in etcd, everybody gets this answer, also with a wrong password
		}
		h.plainAuth(h.enable)(w, r)
	})
	routeNamed(h, "/v2/auth/users", h.listUsers, h.findUser, h.putUser, h.deleteUser)
	routeNamed(h, "/v2/auth/roles", h.listRoles, h.findRole, h.putRole, h.deleteRole)
}

// plainAuth is plain for requests that only role root may make, except those that read.
func (h *Handler) plainAuth(a answer) http.HandlerFunc { return h.plain(&pb.AuthUserAddRequest{}, a) }

// routeNamed serves the users or the roles: all of them at the path base, and each at the path below it that is its name.
// The answers find the name in the path value "name".
func routeNamed[T any](h *Handler, base string, list answer, find func(context.Context, string) (T, error), put, remove answer) {
	get := func(ctx context.Context, r *http.Request) (int, any, error) {
		found, err := find(ctx, r.PathValue("name"))
		return http.StatusOK, found, err
	}
	one := map[string]answer{http.MethodGet: get, http.MethodPut: put, http.MethodDelete: remove}
	serve := func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(strings.TrimPrefix(path.Clean(r.URL.Path), base), "/")
		switch {
		case strings.Contains(name, "/"):
			sendPlain(w, http.StatusBadRequest, httpError{Text: "Invalid path"})
		case name == "":
			if allow(w, r, http.MethodGet) {
				h.plainAuth(list)(w, r)
			}
		case allow(w, r, http.MethodGet, http.MethodPut, http.MethodDelete):
			r.SetPathValue("name", name)
			h.plainAuth(one[r.Method])(w, r)
		}
	}
	h.mux.HandleFunc(base, serve)
	h.mux.HandleFunc(base+"/", serve)
}

// enable tells whether authentication is enabled, enables it for PUT, and disables it for DELETE.
func (h *Handler) enable(ctx context.Context, r *http.Request) (int, any, error) {
	got, err := h.auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
	switch {
	case err != nil:
	case r.Method == http.MethodGet:
		return http.StatusOK, map[string]bool{"enabled": got.Enabled}, nil
	case r.Method == http.MethodPut && got.Enabled:
		err = httpError{http.StatusConflict, "auth: already enabled"}
	case r.Method == http.MethodPut:
		_, err = h.auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
	case !got.Enabled:
		err = httpError{http.StatusConflict, "auth: already disabled"}
	default:
		_, err = h.auth.AuthDisable(ctx, &pb.AuthDisableRequest{})
	}
	return http.StatusOK, nil, err
}
