package access

import (
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

var roleResetCommand = cli.Command{
	Use:   "reset <role name>",
	Short: "Give a built-in role exactly its built-in permissions",
	Long: `Give a role exactly the permissions that 'coordctl credentials new' gives a role of this name, and print each change.
The built-in roles are reboots, operator, lock-viewer, status-viewer, locks, prefix:PREFIX and lock-prefix:PREFIX. A missing one is created.

Users keep the role, and what it permits both before and afterwards is never refused in between. After a failure, run the
command again.`,
	Example: `  coordctl role reset reboots`,
	Formats: output.PlainFormats,
	Args:    oneRole,
	Run: func(r cli.Request) error {
		builtIn, ok := builtInRole(r.Args[0])
		if !ok {
			return exit.BadArguments("cannot reset %q: give reboots, operator, lock-viewer, status-viewer, locks, prefix:PREFIX or lock-prefix:PREFIX", r.Args[0])
		}
		return r.Connect(func(r cli.Request) error { return r.PrintUnless(builtIn.reset(r)) })
	},
}

// reset first adds permissions, then replaces some, and revokes last.
func (o *Role) reset(r cli.Request) (output.Result, error) {
	has, err := cli.TimedCall(r, o.readOrAdd)
	if err != nil {
		return output.Result{}, err
	}
	missing, extra := without(o.permissions, has), without(has, o.permissions)
	if len(missing) > 0 {
		added := forOtherKeys(missing, extra)
		if err := o.complete(r, slices.Concat(added, without(missing, added))); err != nil {
			return output.Result{}, err
		}
	}
	for _, p := range forOtherKeys(extra, missing) {
		if err := r.Timed(func(r cli.Request) error { return cli.ErrorOf(r.RoleRevokePermission(r.Ctx, o.Name, p.key, p.end)) }); err != nil {
			return output.Result{}, fmt.Errorf("the role %s may still permit too much, so run the command again: %w", o.Name, err)
		}
	}
	return resetResult(o.Name, missing, extra), nil
}

// readOrAdd returns the permissions that the role has in the cluster. It adds a role that does not exist.
func (o *Role) readOrAdd(r cli.Request) ([]permit, error) {
	found, err := r.RoleGet(r.Ctx, o.Name)
	if storeerr.Is(err, rpctypes.ErrRoleNotFound) {
		r.Notef("Creating the role %s. No user has it yet; `coordctl user grant-role USER %[1]s` gives it to one.", input.ShellWord(o.Name))
		return nil, o.add(r)
	}
	if err != nil {
		return nil, err
	}
	return permitsOf(found), nil
}

// explainMissingRole says how to create a built-in role that the cluster does not have.
func explainMissingRole(name string, err error) error {
	if _, ok := builtInRole(name); !ok || !storeerr.Is(err, rpctypes.ErrRoleNotFound) {
		return err
	}
	return exit.WithAdvice(err, fmt.Sprintf("this built-in role does not exist yet; create it with `coordctl role reset %s`, and run the command again", input.ShellWord(name)))
}

// forOtherKeys returns the permissions that are not for the same keys as one of others.
func forOtherKeys(all, others []permit) []permit {
	return slices.DeleteFunc(slices.Clone(all), func(p permit) bool { return slices.ContainsFunc(others, p.sameKeys) })
}

func resetResult(name string, granted, revoked []permit) output.Result {
	shown := struct {
		Role    string   `json:"role"`
		Granted []string `json:"granted"`
		Revoked []string `json:"revoked"`
	}{name, describePermits(granted), describePermits(revoked)}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		for _, p := range shown.Granted {
			t.Linef("Granted %s", p)
		}
		for _, p := range shown.Revoked {
			t.Linef("Revoked %s", p)
		}
		t.Linef("Role %s has its built-in permissions", name)
		t.Quoted("Role", name)
		t.Names("Granted", shown.Granted)
		t.Names("Revoked", shown.Revoked)
	}}
}

func describePermits(all []permit) []string {
	texts := make([]string, len(all))
	for i, p := range all {
		texts[i] = strings.ToLower(p.kind.String()) + " " + strings.ReplaceAll(permittedKeys(p.key, p.end), "\x00", `\x00`)
	}
	return texts
}
