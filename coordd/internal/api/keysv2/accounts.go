package keysv2

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
)

// account is the JSON form of a user in answers.
type account struct {
	Name  string  `json:"user"`
	Roles []*role `json:"roles,omitempty"`
}

func (h *Handler) findUser(ctx context.Context, name string) (*account, error) {
	got, err := h.auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: name})
	if err != nil {
		return nil, err
	}
	roles, err := findAll(ctx, got.Roles, h.findRole)
	return &account{name, roles}, err
}

func (h *Handler) listUsers(ctx context.Context, _ *http.Request) (int, any, error) {
	list, err := h.auth.UserList(ctx, &pb.AuthUserListRequest{})
	if err != nil {
		return 0, nil, err
	}
	accounts, err := findAll(ctx, list.Users, h.findUser)
	return http.StatusOK, map[string][]*account{"users": accounts}, err
}

// findAll returns the users or the roles with these names.
func findAll[T any](ctx context.Context, names []string, find func(context.Context, string) (T, error)) (all []T, err error) {
	for _, name := range names {
		one, err := find(ctx, name)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

// accountChange is the JSON form of a user in requests.
type accountChange struct {
	Name     string   `json:"user"`
	Password string   `json:"password,omitempty"`
	Roles    []string `json:"roles"`
	Grant    []string `json:"grant,omitempty"`
	Revoke   []string `json:"revoke,omitempty"`
}

func (h *Handler) deleteUser(ctx context.Context, r *http.Request) (int, any, error) {
	name := r.PathValue("name")
	_, err := h.auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})
	switch {
	case storeerr.Is(err, rpctypes.ErrGRPCUserNotFound):
		err = httpError{http.StatusNotFound, "auth: User " + name + " does not exist"}
	case storeerr.Is(err, rpctypes.ErrGRPCInvalidAuthMgmt):
		err = httpError{http.StatusForbidden, "auth: Cannot delete root user while auth is enabled."}
	}
	return http.StatusOK, nil, err
}

// putUser creates or changes a user. A change needs several v3 requests, so everything that can be wrong is refused before
// the first of them, in etcd's order.
func (h *Handler) putUser(ctx context.Context, r *http.Request) (int, any, error) {
	var in accountChange
	if json.NewDecoder(r.Body).Decode(&in) != nil {
		return 0, nil, errInvalidJSON
	}
	updates := len(in.Grant)+len(in.Revoke) > 0
	switch {
	case in.Name != r.PathValue("name"):
		return 0, nil, httpError{http.StatusBadRequest, "User JSON name does not match the name in the URL"}
	case updates && len(in.Roles) > 0:
		return 0, nil, httpError{http.StatusBadRequest, "User JSON contains both roles and grant/revoke"}
	}
	got, err := h.auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: in.Name})
	isNew := storeerr.Is(err, rpctypes.ErrGRPCUserNotFound)
	if err != nil && (!isNew || updates) {
		return 0, nil, err
	}
	if !isNew && len(in.Roles) == 0 {
		roles, err := h.changeUser(ctx, got.Roles, &in)
		return http.StatusOK, accountChange{Name: in.Name, Roles: roles}, err
	}
	status := http.StatusCreated
	if len(in.Roles) > 0 {
		status = http.StatusOK // as in etcd
	}
	if in.Name == rootRole && !slices.Contains(in.Roles, rootRole) {
		in.Roles = append(in.Roles, rootRole)
	}
	return status, accountChange{Name: in.Name, Roles: in.Roles}, h.addUser(ctx, isNew, &in)
}

// addUser creates a user with roles. A user never has an empty password, because then everybody could log in.
func (h *Handler) addUser(ctx context.Context, isNew bool, in *accountChange) error {
	switch {
	case in.Password == "":
		return httpError{http.StatusBadRequest, "auth: Cannot create user " + in.Name + " with an empty password"}
	case !isNew:
		return rpctypes.ErrGRPCUserAlreadyExist
	}
	if err := h.checkAccount(ctx, in.Password, in.Roles); err != nil {
		return err
	}
	if _, err := h.auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: in.Name, Password: in.Password}); err != nil {
		return err
	}
	err := h.grantRoles(ctx, in.Name, in.Roles)
	if err != nil { // for example, a role was deleted meanwhile
		ctx, cancel := h.undoContext(ctx)
		defer cancel()
		_, _ = h.auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: in.Name}) // the first error is the answer
	}
	return err
}

// undoContext returns a context to undo a request whose own context may have ended.
func (h *Handler) undoContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), h.cfg.RequestTimeout)
}

// maxPasswordBytes is the length of the longest password that bcrypt can hash.
const maxPasswordBytes = 72

// checkAccount refuses what v3 would refuse: long passwords, and roles that do not exist.
func (h *Handler) checkAccount(ctx context.Context, password string, roles []string) error {
	if len(password) > maxPasswordBytes {
		return httpError{http.StatusBadRequest, fmt.Sprintf("auth: The password is longer than %d bytes", maxPasswordBytes)}
	}
	list, err := h.auth.RoleList(ctx, &pb.AuthRoleListRequest{})
	if err != nil {
		return err
	}
	for _, r := range roles {
		if r != rootRole && !slices.Contains(list.Roles, r) {
			return noRole(r)
		}
	}
	return nil
}

func noRole(name string) httpError {
	return httpError{http.StatusNotFound, "auth: Role " + name + " does not exist."}
}

// grantRoles grants roles to a user. It creates the role root if necessary.
func (h *Handler) grantRoles(ctx context.Context, user string, roles []string) error {
	for _, r := range roles {
		if r == rootRole {
			if _, err := h.auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: r}); err != nil && !storeerr.Is(err, rpctypes.ErrGRPCRoleAlreadyExist) {
				return err
			}
		}
		_, err := h.auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: r})
		if storeerr.Is(err, rpctypes.ErrGRPCRoleNotFound) {
			return noRole(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// changeUser returns the new roles.
func (h *Handler) changeUser(ctx context.Context, had []string, in *accountChange) ([]string, error) {
	roles, err := in.merge(had)
	if err != nil {
		return nil, err
	}
	if in.Password != "" && h.cfg.Store.Auth().NoPassword(in.Name) {
		return nil, httpError{http.StatusConflict, "auth: User " + in.Name + " was created without a password, to log in by certificate"}
	}
	if err := h.checkAccount(ctx, in.Password, in.Grant); err != nil {
		return nil, err
	}
	for _, r := range without(had, roles) {
		_, err := h.auth.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: in.Name, Role: r})
		if err != nil && !storeerr.Is(err, rpctypes.ErrGRPCRoleNotGranted) {
			return nil, err
		}
	}
	if err := h.grantRoles(ctx, in.Name, without(roles, had)); err != nil {
		return nil, err
	}
	if in.Password != "" { // last, because it ends the login of a caller who changes the own password
		_, err = h.auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: in.Name, Password: in.Password})
	}
	return roles, err
}

// merge returns the roles that a user has after a change, sorted.
func (c *accountChange) merge(had []string) ([]string, error) {
	roles, err := merge(had, c.Grant, nil, func(r string) string { return "role " + r + " for user " + c.Name })
	if err != nil {
		return nil, err
	}
	for _, r := range c.Revoke {
		i := slices.Index(roles, r)
		switch {
		case i < 0:
			return nil, httpError{http.StatusConflict, fmt.Sprintf("auth: Revoking ungranted role %s for user %s", r, c.Name)}
		case r == rootRole && c.Name == rootRole:
			return nil, httpError{http.StatusForbidden, "auth: Cannot revoke role root of user root."}
		}
		roles = slices.Delete(roles, i, i+1)
	}
	if c.Password == "" && slices.Equal(roles, had) {
		return nil, httpError{http.StatusBadRequest, "auth: User not updated. Use grant/revoke/password to update the user."}
	}
	return roles, nil
}

// without returns the elements of all that are not in others.
func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(one string) bool { return slices.Contains(others, one) })
}
