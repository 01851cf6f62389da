package main

import (
	"fmt"

	"github.com/spf13/pflag"
)

func grantCredentialsCommand(f *pflag.FlagSet) command {
	var wanted rights
	wanted.bind(f)
	return command{
		use:   "grant NAME",
		short: "Give an existing user more permissions",
		long: `Give the existing user NAME more permissions, with the flags of 'coordctl credentials new'. They apply at once, and the
user's password and folder stay. This also works in a cluster without a secret.

The command prints the roles that it grants. 'coordctl user revoke-role NAME ROLE' takes one away.`,
		example: `  coordctl credentials grant shop --lock-prefix shop/
  coordctl credentials grant alice --role lock-viewer`,
		formats: plainFormats,
		args:    oneNonEmpty("the name of a user"),
		check:   wanted.check,
		run: func(r request) error {
			return r.connect(r.endpoints, func(r request) error {
				if err := r.printUnless(grantRoles(r, r.args[0], wanted.roles())); err != nil {
					return err
				}
				if wanted.locks || len(wanted.prefixes)+len(wanted.lockPrefixes) > 0 {
					r.sayBack("Restart the programs of %s that hold these locks or lead now. Until then they exclude only whom they excluded before.", r.args[0])
				}
				wanted.warnOfEtcdLayoutUsers(r)
				return nil
			})
		},
	}
}

// grantRoles gives roles to a user that exists.
func grantRoles(r request, user string, roles []role) (result, error) {
	if err := r.timed(func(r request) error { return errorOf(r.UserGet(r.ctx, user)) }); err != nil {
		return result{}, err
	}
	for _, role := range roles {
		if err := role.ensure(r); err != nil {
			return result{}, err
		}
	}
	shown := struct {
		User  string   `json:"user"`
		Roles []string `json:"roles"`
	}{User: user}
	for _, role := range roles {
		if err := r.timed(func(r request) error { return errorOf(r.UserGrantRole(r.ctx, user, role.name)) }); err != nil {
			return result{}, fmt.Errorf("grant the role %s: %w", role.name, err)
		}
		shown.Roles = append(shown.Roles, role.name)
	}
	return result{json: shown, text: func(t *text) {
		for _, name := range shown.Roles {
			t.linef("Role %s is granted to user %s", name, user)
		}
		t.quoted("User", user)
		t.names("Roles", shown.Roles)
	}}, nil
}
