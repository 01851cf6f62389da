package access

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
)

var userCommand = cli.Command{
	Use:   "user",
	Short: "Manage users and their roles",
	Example: `  coordctl user add alice
  coordctl role add readers
  coordctl role grant-permission --prefix readers read /config/
  coordctl user grant-role alice readers`,
	Needs: cli.NeedsRoot,
	Sub: []cli.Command{cli.WithFlags(userAddCommand), cli.WithFlags(userGetCommand), cli.WithFlags(userPasswdCommand), {
		Use:     "delete <user name>",
		Short:   "Delete a user",
		Example: `  coordctl user delete alice`,
		Args:    oneUser,
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserDelete(r.Ctx, r.Args[0])
			return output.Done((*pb.AuthUserDeleteResponse)(resp), "User %s deleted", r.Args[0]), explainKeptRoot(err)
		},
	}, {
		Use:     "list",
		Short:   "List the users",
		Example: `  coordctl user list`,
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserList(r.Ctx)
			users := (*pb.AuthUserListResponse)(resp)
			return output.NameList(users, "Users", users.GetUsers()), err
		},
	}, {
		Use:     "grant-role <user name> <role name>",
		Short:   "Give a user a role",
		Example: `  coordctl user grant-role alice readers`,
		Args:    cli.Exactly(2, "a user name and a role name").Naming(cli.User, cli.Role),
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserGrantRole(r.Ctx, r.Args[0], r.Args[1])
			return output.Done((*pb.AuthUserGrantRoleResponse)(resp), "Role %s is granted to user %s", r.Args[1], r.Args[0]), explainMissingRole(r.Args[1], err)
		},
	}, {
		Use:     "revoke-role <user name> <role name>",
		Short:   "Take a role from a user",
		Example: `  coordctl user revoke-role alice readers`,
		Args:    cli.Exactly(2, "a user name and a role name").Naming(cli.User, cli.Role),
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserRevokeRole(r.Ctx, r.Args[0], r.Args[1])
			return output.Done((*pb.AuthUserRevokeRoleResponse)(resp), "Role %s is revoked from user %s", r.Args[1], r.Args[0]), explainKeptRoot(err)
		},
	}},
}

var oneUser = cli.Exactly(1, "a user name").Naming(cli.User)

const interactiveUsage = "ask for the password twice; false reads one line from standard input"

func userAddCommand(f *pflag.FlagSet) cli.Command {
	interactive := f.Bool("interactive", true, interactiveUsage)
	password := f.String("new-user-password", "", "the password")
	noPassword := f.Bool("no-password", false, "add a user without a password, identified by the common name of its TLS client certificate")
	var name string
	return cli.Command{
		Use:   "add <user name or user:password>",
		Short: "Add a user",
		Long: `Add a user. The command asks for the password twice. You can also give it in the argument or with --new-user-password, but
other users of the machine can then see it.`,
		Example: `  coordctl user add alice
  pwgen 20 1 | coordctl user add deploy --interactive=false
  coordctl user add host7.example.com --no-password   # identified by its TLS certificate`,
		Args: oneUser.Naming(cli.Name{HasPassword: true}),
		Check: func(r cli.Request) (err error) {
			name = r.Args[0]
			switch before, after, hasPassword := strings.Cut(name, ":"); {
			case *noPassword && *password != "":
				r.Notef("Warning: --no-password overrides --new-user-password, so the user gets no password.")
				*password = ""
			case *noPassword, *password != "":
			case hasPassword && before == "":
				return exit.BadArguments("empty user name is not allowed")
			case hasPassword && after == "" && r.IsProtected():
				return exit.BadArguments("the password after the colon is empty, so anybody could log in as %s; give one, or --no-password", before)
			case hasPassword && after == "":
				name = before
				r.Notef("Warning: the password is empty, so anybody can log in as %s.", name)
			case hasPassword:
				name, *password = before, after
			default:
				*password, err = cli.NewPassword(r.Cmd, name, *interactive)
			}
			return err
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserAddWithOptions(r.Ctx, name, *password, &clientv3.UserAddOptions{NoPassword: *noPassword})
			return output.Done((*pb.AuthUserAddResponse)(resp), "User %s created", name), err
		},
	}
}

func userPasswdCommand(f *pflag.FlagSet) cli.Command {
	interactive := f.Bool("interactive", true, interactiveUsage)
	var password string
	return cli.Command{
		Use:   "passwd <user name>",
		Short: "Change a user's password",
		Long: `Change a user's password. The old one stops working immediately, and so do the directory and the certificate that
'coordctl credentials new' has made for the user. 'coordctl credentials renew' also writes those again.`,
		Example: `  coordctl user passwd alice
  pwgen 20 1 | coordctl user passwd deploy --interactive=false`,
		Args: oneUser,
		Check: func(r cli.Request) (err error) {
			password, err = cli.NewPassword(r.Cmd, r.Args[0], *interactive)
			return err
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.UserChangePassword(r.Ctx, r.Args[0], password)
			if err == nil && errors.Is(TryNewPassword(r, r.Args[0], password), ErrTakesNoPassword) { // after other errors it is changed
				err = ErrTakesNoPassword
				if r.Args[0] == "root" {
					err = errRootHasNoPassword
				}
			}
			return output.Done((*pb.AuthUserChangePasswordResponse)(resp), "Password updated"), err
		},
	}
}

var errRootHasNoPassword error = exit.WithAdvice(errors.New("root has no password, so there is none to replace, and it cannot get one"),
	"for an administrator with a password, run `coordctl credentials new NAME --role root`; "+
		"in a cluster without a secret, `coordctl user add NAME` and `coordctl user grant-role NAME root`")

// explainKeptRoot explains why the user or the role root cannot be taken away.
func explainKeptRoot(err error) error {
	if storeerr.Is(err, rpctypes.ErrInvalidAuthMgmt) {
		return exit.WithAdvice(err, "while user authentication is enabled, the cluster needs the user root with the role root; "+
			"`coordctl user revoke-role NAME root` takes the role from another user")
	}
	return err
}

func userGetCommand(f *pflag.FlagSet) cli.Command {
	detail := f.Bool("detail", false, "also show the permissions of each role")
	return cli.Command{
		Use:   "get <user name>",
		Short: "Show a user's roles",
		Example: `  coordctl user get alice
  coordctl user get alice --detail          # with what the roles permit`,
		Formats: output.MessageFormats,
		Args:    oneUser,
		Run: func(r cli.Request) error {
			return r.Call(func(r cli.Request) error { return showUser(r, r.Args[0], *detail) })
		},
	}
}

// showUser prints a user. With detail, it prints one response per role instead, as etcdctl does; only simple output
// then begins with the user's name.
func showUser(r cli.Request, name string, detail bool) error {
	resp, err := r.UserGet(r.Ctx, name)
	if err != nil || !detail {
		return r.PrintUnless(output.Reply((*pb.AuthUserGetResponse)(resp), func(t *output.Text) {
			t.Linef("User: %s", name)
			t.Line(strings.Join(append([]string{"Roles:"}, resp.Roles...), " "))
			t.Quoted("User", name)
			t.Names("Roles", resp.Roles)
		}), err)
	}
	headings := io.Discard
	if r.Format == "simple" {
		headings = r.Stdout
	}
	_, err = fmt.Fprintf(headings, "User: %s\n", name)
	for _, role := range resp.Roles {
		fmt.Fprintln(headings) // if this fails, the next write does too
		if err := r.PrintUnless(getRole(r, role)); err != nil {
			return err
		}
	}
	return err
}
