package access

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

// Ensure creates or completes the role.
func (o *Role) Ensure(r cli.Request) error {
	missing, err := cli.TimedCall(r, o.findMissing)
	if err != nil || len(missing) == 0 {
		return err
	}
	return o.complete(r, missing)
}

// complete sets the limits of the role, and grants it the missing permissions in their order.
func (o *Role) complete(r cli.Request, missing []permit) error {
	for _, prefix := range o.limited {
		err := r.Timed(func(r cli.Request) error { return limitUnlessLimited(r, prefix) })
		if status.Code(err) == codes.Unimplemented {
			r.Notef("Warning: etcd has neither limits for prefixes nor permissions for patterns. So a machine with the role %s "+
				"can fill the store, and can also change the limits of groups.", o.Name)
			break
		}
		if err != nil {
			r.Notef("Warning: %s has no limit, so a machine can fill the store. When all members answer, run this, "+
				"with fewer bytes if the quota is below 2 GiB: coordctl limit %[1]s --bytes %d", prefix, maxBytesOfMachines)
		}
	}
	for _, p := range missing {
		err := r.Timed(func(r cli.Request) error {
			return cli.ErrorOf(r.RoleGrantPermission(r.Ctx, o.Name, p.key, p.end, clientv3.PermissionType(p.kind)))
		})
		if err != nil {
			return fmt.Errorf("the role %s is not complete, so run the command again: %w", o.Name, err)
		}
	}
	return nil
}

// findMissing returns the permissions that the role lacks. It adds a role that does not exist, unless it is the administrator's.
func (o *Role) findMissing(r cli.Request) ([]permit, error) {
	if o.Name == auth.Root {
		return nil, nil
	}
	found, err := r.RoleGet(r.Ctx, o.Name)
	switch isNew := storeerr.Is(err, rpctypes.ErrRoleNotFound); {
	case isNew && len(o.permissions) == 0:
		return nil, exit.WithAdvice(exit.BadArguments("there is no role %q", o.Name),
			"give reboots, operator, lock-viewer, status-viewer, root (also for the backup), or one that `coordctl role list` shows")
	case isNew:
		return o.permissions, o.add(r)
	case err != nil || len(o.permissions) == 0:
		return nil, err
	}
	has := permitsOf(found)
	missing, extra := without(o.permissions, has), without(has, o.permissions)
	switch {
	case len(extra) == 0 && len(missing) > 0:
		return missing, o.checkMayGrow(r)
	case len(extra) == 0:
	case len(missing) == 0:
		r.Notef("Warning: somebody has given the role %s further permissions. %s.", o.Name, o.resetAdvice())
	default:
		return nil, exit.WithAdvice(fmt.Errorf("the role %s exists, with other permissions than this command gives it", o.Name),
			o.resetAdvice())
	}
	return missing, nil
}

// add creates the role without permissions, unless a concurrent command has done so.
func (o *Role) add(r cli.Request) error {
	if _, err := r.RoleAdd(r.Ctx, o.Name); !storeerr.Is(err, rpctypes.ErrRoleAlreadyExist) {
		return err
	}
	return nil
}

func (o *Role) resetAdvice() string {
	return fmt.Sprintf("`coordctl role get %s` shows them; `coordctl role reset %[1]s` gives it the built-in ones, for all its users", input.ShellWord(o.Name))
}

// checkMayGrow fails if a user has the role although it is incomplete. An administrator has made or narrowed such a
// role, since this command grants only complete ones.
func (o *Role) checkMayGrow(r cli.Request) error {
	user, err := findUserWithRole(r, o.Name)
	if err != nil || user == "" {
		return err
	}
	found, err := r.RoleGet(r.Ctx, o.Name) // a concurrent command may have completed and granted it
	if err != nil || len(without(o.permissions, permitsOf(found))) == 0 {
		return err
	}
	return exit.WithAdvice(fmt.Errorf("the role %s exists with fewer permissions than this command gives it, and its user %s would gain the others", o.Name, user),
		o.resetAdvice())
}

// findUserWithRole returns a user that has a role, or "".
func findUserWithRole(r cli.Request, role string) (string, error) {
	all, err := r.UserList(r.Ctx)
	if err != nil {
		return "", err
	}
	for _, name := range all.Users {
		switch user, err := r.UserGet(r.Ctx, name); {
		case storeerr.Is(err, rpctypes.ErrUserNotFound): // deleted meanwhile
		case err != nil:
			return "", err
		case slices.Contains(user.Roles, role):
			return name, nil
		}
	}
	return "", nil
}

func without(all, others []permit) []permit {
	return slices.DeleteFunc(slices.Clone(all), func(p permit) bool { return slices.Contains(others, p) })
}

func limitUnlessLimited(r cli.Request, prefix string) error {
	space := coordv1.NewSpaceClient(r.ActiveConnection())
	usage, err := space.GetUsage(r.Ctx, &coordv1.GetUsageRequest{Prefix: []byte(prefix), Limited: true})
	isLimit := func(f *coordv1.Folder) bool { return string(f.GetPrefix()) == prefix && f.GetMaxBytes() > 0 }
	if err != nil || slices.ContainsFunc(usage.GetFolders(), isLimit) {
		return err
	}
	_, err = space.Limit(r.Ctx, &coordv1.LimitRequest{Prefix: []byte(prefix), MaxBytes: new(int64(maxBytesOfMachines))})
	return err
}
