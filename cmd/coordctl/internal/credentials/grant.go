package credentials

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

func grantCredentialsCommand(f *pflag.FlagSet) cli.Command {
	var wanted rights
	wanted.bind(f)
	return cli.Command{
		Use:   "grant NAME",
		Short: "Give an existing user more permissions",
		Long: `Give the existing user NAME more permissions, with the flags of 'coordctl credentials new'. They apply immediately, and the
user's password and directory stay. This also works in a cluster without a secret.

The command prints the roles that it grants. 'coordctl user revoke-role NAME ROLE' takes one away.`,
		Example: `  coordctl credentials grant shop --lock-prefix shop/
  coordctl credentials grant alice --role lock-viewer`,
		Formats: output.PlainFormats,
		Args:    cli.OneNonEmpty("the name of a user").Naming(cli.User.AsTyped()),
		Check:   wanted.check,
		Run: func(r cli.Request) error {
			return r.Connect(func(r cli.Request) error {
				if err := r.PrintUnless(grantRoles(r, r.Args[0], wanted.roles())); err != nil {
					return err
				}
				if wanted.locks || len(wanted.prefixes)+len(wanted.lockPrefixes) > 0 {
					r.SayBack("Restart the programs of %s that hold these locks or lead now: the change applies only after their restart.", r.Args[0])
				}
				wanted.warnOfEtcdLayoutUsers(r)
				return nil
			})
		},
	}
}

// grantRoles gives roles to a user that exists.
func grantRoles(r cli.Request, user string, roles []access.Role) (output.Result, error) {
	if err := r.Timed(func(r cli.Request) error { return cli.ErrorOf(r.UserGet(r.Ctx, user)) }); err != nil {
		return output.Result{}, err
	}
	for _, role := range roles {
		if err := role.Ensure(r); err != nil {
			return output.Result{}, err
		}
	}
	shown := struct {
		User  string   `json:"user"`
		Roles []string `json:"roles"`
	}{User: user}
	for _, role := range roles {
		if err := r.Timed(func(r cli.Request) error { return cli.ErrorOf(r.UserGrantRole(r.Ctx, user, role.Name)) }); err != nil {
			return output.Result{}, fmt.Errorf("grant the role %s: %w", role.Name, err)
		}
		shown.Roles = append(shown.Roles, role.Name)
	}
	return output.Result{JSON: shown, Text: func(t *output.Text) {
		for _, name := range shown.Roles {
			t.Linef("Role %s is granted to user %s", name, user)
		}
		t.Quoted("User", user)
		t.Names("Roles", shown.Roles)
	}}, nil
}
