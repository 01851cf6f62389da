package access

import (
	"cmp"
	"fmt"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

var roleCommand = cli.Command{
	Use:   "role",
	Short: "Manage roles and their permissions",
	Example: `  coordctl role add readers
  coordctl role grant-permission --prefix readers read /config/
  coordctl role get readers`,
	Needs: cli.NeedsRoot,
	Sub: []cli.Command{cli.WithFlags(roleGrantCommand), cli.WithFlags(roleRevokeCommand), roleResetCommand, {
		Use:     "add <role name>",
		Short:   "Add a role without permissions",
		Example: `  coordctl role add readers`,
		Args:    oneRole.Naming(cli.NewName),
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.RoleAdd(r.Ctx, r.Args[0])
			return output.Done((*pb.AuthRoleAddResponse)(resp), "Role %s created", r.Args[0]), err
		},
	}, {
		Use:     "delete <role name>",
		Short:   "Delete a role and take it from all users",
		Example: `  coordctl role delete readers`,
		Args:    oneRole,
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.RoleDelete(r.Ctx, r.Args[0])
			return output.Done((*pb.AuthRoleDeleteResponse)(resp), "Role %s deleted", r.Args[0]), explainKeptRoot(err)
		},
	}, {
		Use:     "list",
		Short:   "List the roles",
		Example: `  coordctl role list`,
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.RoleList(r.Ctx)
			roles := (*pb.AuthRoleListResponse)(resp)
			return output.NameList(roles, "Roles", roles.GetRoles()), err
		},
	}, {
		Use:     "get <role name>",
		Short:   "Show the permissions of a role",
		Example: `  coordctl role get readers`,
		Args:    oneRole,
		Ask:     func(r cli.Request) (output.Result, error) { return getRole(r, r.Args[0]) },
	}},
}

var oneRole = cli.Exactly(1, "a role name").Naming(cli.Role)

// getRole returns a role. The role root may do everything without permission entries, and a user can have it although
// nobody has created it.
func getRole(r cli.Request, name string) (output.Result, error) {
	everything := []*authpb.Permission{{PermType: authpb.Permission_READWRITE, RangeEnd: []byte(cli.OpenEnd)}}
	resp, err := r.RoleGet(r.Ctx, name)
	if name == "root" && storeerr.Is(err, rpctypes.ErrRoleNotFound) {
		resp, err = &clientv3.AuthRoleGetResponse{Perm: everything}, nil
	}
	return output.Reply((*pb.AuthRoleGetResponse)(resp), func(t *output.Text) {
		permissions := resp.Perm
		for _, p := range permissions {
			t.Field("PermType", " "+p.GetPermType().String()) // two spaces, as in etcdctl
			t.Quoted("Key", string(p.GetKey()))
			t.Quoted("RangeEnd", string(p.GetRangeEnd()))
		}
		if name == "root" && permissions == nil {
			permissions = everything
		}
		t.Linef("Role %s", name)
		t.Line("KV Read:")
		permissionLines(t, permissions, authpb.Permission_READ)
		t.Line("KV Write:")
		permissionLines(t, permissions, authpb.Permission_WRITE)
	}), err
}

// permissionLines writes the permissions that include kind.
func permissionLines(t *output.Text, permissions []*authpb.Permission, kind authpb.Permission_Type) {
	for _, p := range permissions {
		if p.GetPermType() == kind || p.GetPermType() == authpb.Permission_READWRITE {
			t.Line("\t" + permittedKeys(string(p.GetKey()), string(p.GetRangeEnd())))
		}
	}
}

func permittedKeys(key, end string) string {
	switch {
	case end == "":
		return key
	case key != "" && clientv3.GetPrefixRangeEnd(key) == end:
		return fmt.Sprintf("%s (prefix %s)", rangeOf(key, end), key)
	}
	return rangeOf(key, end)
}

func rangeOf(key, end string) string {
	if end == cli.OpenEnd {
		return fmt.Sprintf("[%s, <open ended>", key)
	}
	return fmt.Sprintf("[%s, %s)", key, end)
}

var permissionType = cli.Name{Verbatim: true, Suggest: func(cli.Request, string) ([]string, error) {
	return []string{"read", "write", "readwrite"}, nil
}}

func roleGrantCommand(f *pflag.FlagSet) cli.Command {
	p := cli.BindKeyRange(f)
	var kind clientv3.PermissionType
	return cli.Command{
		Use:   "grant-permission <role name> <permission type> <key> [endkey]",
		Short: "Give a role the permission to read, write or readwrite keys",
		Example: `  coordctl role grant-permission readers read /config/site
  coordctl role grant-permission --prefix readers read /config/
  coordctl role grant-permission writers readwrite a f   # a and all keys after it that come before f`,
		Args: cli.Between(3, 4, "a role name, a permission type, a key and optionally an end key").
			Naming(cli.Role, permissionType, cli.Key, cli.Key),
		Check: func(r cli.Request) (err error) {
			if kind, err = clientv3.StrToPermissionType(r.Args[1]); err != nil {
				return exit.BadArguments("unknown permission type %q; use read, write or readwrite", r.Args[1])
			}
			return p.Parse("role grant-permission", r.Args[2:])
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.RoleGrantPermission(r.Ctx, r.Args[0], cmp.Or(p.Key, cli.OpenEnd), p.End, kind)
			if _, isBuiltIn := builtInRole(r.Args[0]); isBuiltIn && err == nil && r.IsProtected() {
				r.Notef("Warning: %s is a built-in role, so this applies to all credentials that have it. `coordctl role reset %s` takes it back.",
					r.Args[0], input.ShellWord(r.Args[0]))
			}
			return output.Done((*pb.AuthRoleGrantPermissionResponse)(resp), "Role %s updated", r.Args[0]), err
		},
	}
}

func roleRevokeCommand(f *pflag.FlagSet) cli.Command {
	p := cli.BindKeyRange(f)
	return cli.Command{
		Use:   "revoke-permission <role name> <key> [endkey]",
		Short: "Take a permission from a role",
		Long:  "Take a permission from a role. Give exactly the key or range that `coordctl role get` shows: you cannot revoke part of a range.",
		Example: `  coordctl role revoke-permission readers /config/site
  coordctl role revoke-permission --prefix readers /config/`,
		Args:  cli.Between(2, 3, "a role name, a key and optionally an end key").Naming(cli.Role, cli.Key, cli.Key),
		Check: func(r cli.Request) error { return p.Parse("role revoke-permission", r.Args[1:]) },
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.RoleRevokePermission(r.Ctx, r.Args[0], cmp.Or(p.Key, cli.OpenEnd), p.End)
			keys := "key " + r.Args[1]
			if p.End != "" {
				keys = "range " + rangeOf(r.Args[1], p.End)
			}
			return output.Done((*pb.AuthRoleRevokePermissionResponse)(resp), "Permission of %s is revoked from role %s", keys, r.Args[0]), err
		},
	}
}
