package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var userCommand = command{
	use:   "user",
	short: "Manage users and their roles",
	example: `  coordctl user add alice
  coordctl role add readers
  coordctl role grant-permission --prefix readers read /config/
  coordctl user grant-role alice readers`,
	sub: []command{withFlags(userAddCommand), withFlags(userGetCommand), withFlags(userPasswdCommand), {
		use:     "delete <user name>",
		short:   "Delete a user",
		example: `  coordctl user delete alice`,
		args:    oneUser,
		ask: func(r request) (result, error) {
			resp, err := r.UserDelete(r.ctx, r.args[0])
			return done((*pb.AuthUserDeleteResponse)(resp), "User %s deleted", r.args[0]), explainKeptRoot(err)
		},
	}, {
		use:     "list",
		short:   "List the users",
		example: `  coordctl user list`,
		ask: func(r request) (result, error) {
			resp, err := r.UserList(r.ctx)
			users := (*pb.AuthUserListResponse)(resp)
			return nameList(users, "Users", users.GetUsers()), err
		},
	}, {
		use:     "grant-role <user name> <role name>",
		short:   "Give a user a role",
		example: `  coordctl user grant-role alice readers`,
		args:    exactly(2, "a user name and a role name"),
		ask: func(r request) (result, error) {
			resp, err := r.UserGrantRole(r.ctx, r.args[0], r.args[1])
			return done((*pb.AuthUserGrantRoleResponse)(resp), "Role %s is granted to user %s", r.args[1], r.args[0]), explainMissingRole(r.args[1], err)
		},
	}, {
		use:     "revoke-role <user name> <role name>",
		short:   "Take a role from a user",
		example: `  coordctl user revoke-role alice readers`,
		args:    exactly(2, "a user name and a role name"),
		ask: func(r request) (result, error) {
			resp, err := r.UserRevokeRole(r.ctx, r.args[0], r.args[1])
			return done((*pb.AuthUserRevokeRoleResponse)(resp), "Role %s is revoked from user %s", r.args[1], r.args[0]), explainKeptRoot(err)
		},
	}},
}

var oneUser = exactly(1, "a user name")

const interactiveUsage = "ask for the password twice; false reads one line from standard input"

func userAddCommand(f *pflag.FlagSet) command {
	interactive := f.Bool("interactive", true, interactiveUsage)
	password := f.String("new-user-password", "", "the password")
	noPassword := f.Bool("no-password", false, "add a user without a password, identified by the common name of its TLS client certificate")
	var name string
	return command{
		use:   "add <user name or user:password>",
		short: "Add a user",
		long: `Add a user. The command asks for the password twice. You can also give it in the argument or with --new-user-password, but
other users of the machine can then see it.`,
		example: `  coordctl user add alice
  pwgen 20 1 | coordctl user add deploy --interactive=false
  coordctl user add host7.example.com --no-password   # identified by its TLS certificate`,
		args: oneUser,
		check: func(r request) (err error) {
			name = r.args[0]
			switch before, after, hasPassword := strings.Cut(name, ":"); {
			case *noPassword && *password != "":
				r.notef("Warning: --no-password overrides --new-user-password, so the user gets no password.")
				*password = ""
			case *noPassword, *password != "":
			case hasPassword && before == "":
				return badArguments("empty user name is not allowed")
			case hasPassword && after == "" && r.isProtected():
				return badArguments("the password after the colon is empty, so anybody could log in as %s; give one, or --no-password", before)
			case hasPassword && after == "":
				name = before
				r.notef("Warning: the password is empty, so anybody can log in as %s.", name)
			case hasPassword:
				name, *password = before, after
			default:
				*password, err = newPassword(r.cmd, name, *interactive)
			}
			return err
		},
		ask: func(r request) (result, error) {
			resp, err := r.UserAddWithOptions(r.ctx, name, *password, &clientv3.UserAddOptions{NoPassword: *noPassword})
			return done((*pb.AuthUserAddResponse)(resp), "User %s created", name), err
		},
	}
}

func userPasswdCommand(f *pflag.FlagSet) command {
	interactive := f.Bool("interactive", true, interactiveUsage)
	var password string
	return command{
		use:   "passwd <user name>",
		short: "Change a user's password",
		long: `Change a user's password. The old one stops working at once, and so do the folder and the certificate that
'coordctl credentials new' has made for the user. 'coordctl credentials renew' also writes those again.`,
		example: `  coordctl user passwd alice
  pwgen 20 1 | coordctl user passwd deploy --interactive=false`,
		args: oneUser,
		check: func(r request) (err error) {
			password, err = newPassword(r.cmd, r.args[0], *interactive)
			return err
		},
		ask: func(r request) (result, error) {
			resp, err := r.UserChangePassword(r.ctx, r.args[0], password)
			if err == nil && errors.Is(tryNewPassword(r, r.args[0], password), errTakesNoPassword) { // after other errors it is changed
				err = errTakesNoPassword
				if r.args[0] == "root" {
					err = errRootHasNoPassword
				}
			}
			return done((*pb.AuthUserChangePasswordResponse)(resp), "Password updated"), err
		},
	}
}

var errTakesNoPassword error = &advisedError{errors.New("the user was created without a password, and cannot get one"),
	"delete it and add it again, or use another user: `coordctl credentials new NAME --role root` makes an administrator"}

var errRootHasNoPassword error = &advisedError{errors.New("root has no password, so there is none to replace, and it cannot get one"),
	"for an administrator with a password, run `coordctl credentials new NAME --role root`; " +
		"in a cluster without a secret, `coordctl user add NAME` and `coordctl user grant-role NAME root`"}

// tryNewPassword checks a password that was just set, because the store accepts and ignores one for a user without
// a password. While users are off, etcd and earlier releases cannot tell, and it succeeds.
func tryNewPassword(r request, user, password string) error {
	usersOn, err := tryPassword(r, user, password)
	if !usersOn && errors.Is(err, rpctypes.ErrAuthFailed) {
		return errTakesNoPassword
	}
	return err
}

// isCurrentPassword reports whether the cluster accepts a password, or cannot check it.
func isCurrentPassword(r request, user, password string) (bool, error) {
	_, err := tryPassword(r, user, password)
	if errors.Is(err, rpctypes.ErrAuthFailed) {
		return false, nil
	}
	return err == nil, err
}

// tryPassword tells a user without a password from a wrong password only while users are on.
func tryPassword(r request, user, password string) (usersOn bool, err error) {
	switch _, err := r.Authenticate(r.ctx, user, password); {
	case isNoPasswordUser(err):
		return true, errTakesNoPassword
	case !errors.Is(err, rpctypes.ErrAuthNotEnabled):
		return true, err
	}
	if _, err := askLogin(r, user, password); !errors.Is(err, errNoLogins) {
		return false, err
	}
	return false, nil
}

// explainKeptRoot explains why the user or the role root cannot be taken away.
func explainKeptRoot(err error) error {
	if errors.Is(err, rpctypes.ErrInvalidAuthMgmt) {
		return &advisedError{err, "while users are on, the cluster needs the user root with the role root; " +
			"`coordctl user revoke-role NAME root` takes the role from another user"}
	}
	return err
}

// isNoPasswordUser reports whether a login has failed because the user has no password. etcd has no code for that.
func isNoPasswordUser(err error) bool {
	return err != nil && strings.Contains(err.Error(), "no password user")
}

func userGetCommand(f *pflag.FlagSet) command {
	detail := f.Bool("detail", false, "also show the permissions of each role")
	return command{
		use:   "get <user name>",
		short: "Show a user's roles",
		example: `  coordctl user get alice
  coordctl user get alice --detail          # with what the roles permit`,
		formats: messageFormats,
		args:    oneUser,
		run:     func(r request) error { return r.call(func(r request) error { return showUser(r, r.args[0], *detail) }) },
	}
}

// showUser prints a user. With detail, it prints one response per role instead, as etcdctl does; only simple output
// then begins with the user's name.
func showUser(r request, name string, detail bool) error {
	resp, err := r.UserGet(r.ctx, name)
	if err != nil || !detail {
		return r.printUnless(reply((*pb.AuthUserGetResponse)(resp), func(t *text) {
			t.linef("User: %s", name)
			t.line(strings.Join(append([]string{"Roles:"}, resp.Roles...), " "))
			t.quoted("User", name)
			t.names("Roles", resp.Roles)
		}), err)
	}
	headings := io.Discard
	if r.format == "simple" {
		headings = r.stdout
	}
	_, err = fmt.Fprintf(headings, "User: %s\n", name)
	for _, role := range resp.Roles {
		fmt.Fprintln(headings) // if this fails, the next write does too
		if err := r.printUnless(getRole(r, role)); err != nil {
			return err
		}
	}
	return err
}
