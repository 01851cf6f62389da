package keysv2

import (
	"context"
	"encoding/json"
	"net/http"
	"path"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
)

type permissions struct {
	KV patterns `json:"kv"`
}

// role is the JSON form of a role in answers.
type role struct {
	Name        string      `json:"role"`
	Permissions permissions `json:"permissions"`
	grants      grants      // its v3 permissions under Root
}

// roleChange is the JSON form of a role in requests.
type roleChange struct {
	role
	Grant  permissions `json:"grant"`
	Revoke permissions `json:"revoke"`
}

const rootRole = "root"

var errRootRole = httpError{http.StatusForbidden, "auth: Cannot modify role root: is root role."}

func (h *Handler) findRole(ctx context.Context, name string) (*role, error) {
	if name == rootRole {
		all := []string{"/*"}
		return &role{Name: name, Permissions: permissions{patterns{all, all}}}, h.check(ctx, &pb.AuthRoleGetRequest{Role: name})
	}
	got, err := h.auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: name})
	g := grantsOf(got.GetPerm())
	return &role{name, permissions{g.patterns()}, g}, err
}

func (h *Handler) listRoles(ctx context.Context, _ *http.Request) (int, any, error) {
	list, err := h.auth.RoleList(ctx, &pb.AuthRoleListRequest{})
	if err != nil {
		return 0, nil, err
	}
	names := append(list.Roles, rootRole)
	slices.Sort(names)
	roles, err := findAll(ctx, slices.Compact(names), h.findRole)
	return http.StatusOK, map[string][]*role{"roles": roles}, err
}

// putRole creates a role, or changes one according to the request's grant and revoke. Like putUser, it first refuses
// everything that can be wrong.
func (h *Handler) putRole(ctx context.Context, r *http.Request) (int, any, error) {
	var in roleChange
	if json.NewDecoder(r.Body).Decode(&in) != nil {
		return 0, nil, errInvalidJSON
	}
	updates := len(in.Grant.KV.all())+len(in.Revoke.KV.all()) > 0
	switch {
	case in.Name != r.PathValue("name"):
		return 0, nil, httpError{http.StatusBadRequest, "Role JSON name does not match the name in the URL"}
	case updates && len(in.Permissions.KV.all()) > 0:
		return 0, nil, httpError{http.StatusBadRequest, "Role JSON contains both permissions and grant/revoke"}
	case in.Name == rootRole:
		return 0, nil, errRootRole
	}
	had, err := h.findRole(ctx, in.Name)
	isNew := storeerr.Is(err, rpctypes.ErrGRPCRoleNotFound)
	switch {
	case err != nil && (!isNew || updates):
		return 0, nil, err
	case !isNew && !updates:
		return 0, nil, rpctypes.ErrGRPCRoleAlreadyExist
	case slices.ContainsFunc(in.named(), isInvalid):
		return 0, nil, httpError{http.StatusBadRequest, "a permission is not of a path"}
	case isNew:
		return http.StatusCreated, in.role, h.addRole(ctx, &in)
	}
	now, err := in.merge(had.Permissions.KV)
	if err != nil {
		return 0, nil, err
	}
	return http.StatusOK, role{Name: in.Name, Permissions: permissions{now}}, h.regrant(ctx, in.Name, had.grants, now, in.named())
}

func (h *Handler) addRole(ctx context.Context, in *roleChange) error {
	if _, err := h.auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: in.Name}); err != nil {
		return err
	}
	err := h.regrant(ctx, in.Name, grants{}, in.Permissions.KV, in.named())
	if err != nil {
		ctx, cancel := h.undoContext(ctx)
		defer cancel()
		_, _ = h.auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: in.Name}) // the first error is the answer
	}
	return err
}

// named returns all patterns in a request.
func (c *roleChange) named() []string {
	return slices.Concat(c.Permissions.KV.all(), c.Grant.KV.all(), c.Revoke.KV.all())
}

func isInvalid(pattern string) bool {
	return !strings.HasPrefix(pattern, "/") || pattern == "/" || strings.Contains(pattern, "\x00") ||
		path.Clean(pattern) != pattern || strings.Count(pattern, "/") > maxDepth
}

// merge returns the patterns that a role has after a request.
func (c *roleChange) merge(had patterns) (patterns, error) {
	read, err := merge(had.Read, c.Grant.KV.Read, c.Revoke.KV.Read, func(p string) string { return "read permission " + p })
	if err != nil {
		return patterns{}, err
	}
	write, err := merge(had.Write, c.Grant.KV.Write, c.Revoke.KV.Write, func(p string) string { return "write permission " + p })
	if err != nil {
		return patterns{}, err
	}
	if slices.Equal(had.Read, read) && slices.Equal(had.Write, write) {
		return patterns{}, httpError{http.StatusBadRequest, "auth: Role not updated. Use grant/revoke to update the role."}
	}
	return patterns{read, write}, nil
}

// merge returns the sorted roles of a user, or patterns of a role, after a request. describe names one of them in an error.
func merge(had, grant, revoke []string, describe func(string) string) ([]string, error) {
	now := append([]string{}, had...) // not nil, which would be null in JSON
	for _, one := range grant {
		if slices.Contains(now, one) {
			return nil, httpError{http.StatusConflict, "auth: Granting duplicate " + describe(one)}
		}
		now = append(now, one)
	}
	now = without(now, revoke)
	slices.Sort(now)
	return now, nil
}

// regrant makes the permissions of the named patterns match wanted. It removes outdated permissions, and changes no others.
func (h *Handler) regrant(ctx context.Context, name string, present grants, wanted patterns, named []string) error {
	ranges, want := present.outdated(), grants{}
	for _, pattern := range named {
		for _, r := range rangesOf(pattern) {
			ranges, want[r] = append(ranges, r), access{slices.Contains(wanted.Read, pattern), slices.Contains(wanted.Write, pattern)}
		}
	}
	for _, r := range ranges {
		var err error
		switch key, end := []byte(r.from), []byte(r.to); want[r] {
		case present[r]:
		case access{}:
			_, err = h.auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: name, Key: key, RangeEnd: end})
		default:
			perm := &authpb.Permission{PermType: permissionTypes[want[r]], Key: key, RangeEnd: end}
			_, err = h.auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: perm})
		}
		if err != nil && !storeerr.Is(err, rpctypes.ErrGRPCPermissionNotGranted) {
			return err
		}
		present[r] = want[r]
	}
	return nil
}

func (h *Handler) deleteRole(ctx context.Context, r *http.Request) (int, any, error) {
	name := r.PathValue("name")
	if name == rootRole {
		return 0, nil, errRootRole
	}
	_, err := h.auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})
	if storeerr.Is(err, rpctypes.ErrGRPCRoleNotFound) {
		err = httpError{http.StatusNotFound, "auth: Role " + name + " doesn't exist."}
	}
	return http.StatusOK, nil, err
}
