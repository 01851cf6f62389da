package access

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/cluster"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

var authCommand = cli.Command{
	Use:   "auth",
	Short: "Enable or disable authentication",
	Example: `  coordctl user add root
  coordctl auth enable
  coordctl --user root auth disable`,
	Sub: []cli.Command{cli.WithFlags(authEnableCommand), {
		Use:   "disable",
		Short: "Disable authentication: every client may do everything",
		Long: `Disable authentication: every client may do everything.

A cluster with a secret does not open: it then serves only the holders of the secret, and refuses all credentials.`,
		Example: `  coordctl --user root auth disable`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsRoot,
		Ask: func(r cli.Request) (output.Result, error) {
			closes := r.IsProtected() && cluster.ViewOf(r).RefusesStrangers()
			resp, err := r.AuthDisable(r.Ctx)
			if err == nil && closes {
				r.Notef("Warning: until 'coordctl auth enable', only the holders of the secret are served. Clients with credentials are refused.")
			}
			return output.Done((*pb.AuthDisableResponse)(resp), "Authentication Disabled"), err
		},
	}, {
		Use:     "status",
		Short:   "Show whether authentication is enabled",
		Example: `  coordctl auth status`,
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.AuthStatus(r.Ctx)
			return output.Reply((*pb.AuthStatusResponse)(resp), func(t *output.Text) {
				t.Linef("Authentication Status: %t\nAuthRevision: %d", resp.Enabled, resp.AuthRevision)
				t.Field("Enabled", resp.Enabled)
				t.Field("AuthRevision", resp.AuthRevision)
			}), err
		},
	}},
}

func authEnableCommand(f *pflag.FlagSet) cli.Command {
	force := f.Bool("force", false, "in a cluster with a secret, enable it although holders would lose their locks, or clients are connected without TLS")
	return cli.Command{
		Use:   "enable",
		Short: "Enable authentication",
		Long: `Enable authentication: from now on the cluster accepts only requests of known users.

Create the user root first, with a password. If root does not have the role root, which permits everything, this command
creates and grants it. Without a password, root needs a TLS client certificate with the common name root.
The holder of a cluster's secret is root, and need not create it.

In a cluster with a secret, the command changes nothing if holders would lose their locks, or while clients are connected
without TLS. --force overrides both checks.`,
		Example: `  coordctl user add root
  coordctl auth enable`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsRoot,
		Run: func(r cli.Request) error {
			return r.Connect(func(r cli.Request) error {
				report := &secrets.Report{Machines: secrets.MachinesOf(timedView(r))}
				if plain := report.PlainClients(); plain != "" {
					r.Notef("Warning: clients have lately called without TLS: %s. With user authentication, they are refused, or send their passwords in clear.", plain)
				}
				if !*force {
					if err := checkClientsSurvive(r, report); err != nil {
						return err
					}
				}
				return r.Timed(enableAuth)
			})
		},
	}
}

// checkClientsSurvive fails if a cluster with a secret has users off, and turning them on would end locks or cut off clients.
func checkClientsSurvive(r cli.Request, report *secrets.Report) error {
	isMoving := slices.ContainsFunc(report.Machines, func(m secrets.Machine) bool { return m.AllowPlain })
	if !r.IsProtected() && !isMoving {
		return nil
	}
	status, err := cli.TimedCall(r, func(r cli.Request) (*clientv3.AuthStatusResponse, error) { return r.AuthStatus(r.Ctx) })
	if err != nil || status.Enabled {
		return err
	}
	if err := checkLocksSurvive(r); err != nil || !isMoving {
		return err
	}
	return checkNoPlainClients(r)
}

// checkNoPlainClients fails while clients are connected without TLS. It waits for reports that still have one which has just left.
func checkNoPlainClients(r cli.Request) error {
	if !r.IsProtected() && !r.HasTLSFlags() {
		return exit.WithAdvice(errors.New("the cluster moves to a secret, and this command itself is connected without TLS"),
			"give --secret-file and https endpoints, so that it can find other such clients; to cut off all of them, add --force")
	}
	report, err := AwaitSecrets(r, SettleTime, nil, func(s *secrets.Report) bool { return s.ConnectedPlainClients() == "" })
	if err != nil {
		return err
	}
	if hosts := report.ConnectedPlainClients(); hosts != "" {
		return exit.WithAdvice(fmt.Errorf("users stay off, because clients are connected without TLS: %s", hosts),
			"give them credentials and https endpoints, and restart them; to cut them off, add --force")
	}
	return nil
}

// timedView returns the state of the machines, or nil if the store does not tell it in time.
func timedView(r cli.Request) *coordv1.ObserveMembersResponse {
	view, _ := cli.TimedCall(r, func(r cli.Request) (*coordv1.ObserveMembersResponse, error) { return cluster.ViewOf(r), nil })
	return view
}

// enableAuth also warns if root cannot log in with a password, or if its password is empty. Only a login attempt shows
// that, and logins fail before authentication is enabled.
func enableAuth(r cli.Request) error {
	resp, err := r.AuthEnable(r.Ctx)
	if storeerr.Is(err, rpctypes.ErrRootRoleNotExist) {
		resp, err = enableWithRootRole(r)
	} else if storeerr.Is(err, rpctypes.ErrRootUserNotExist) && r.SecretFile != "" {
		resp, err = EnableWithRoot(r)
	}
	if err := r.PrintUnless(output.Done((*pb.AuthEnableResponse)(resp), "Authentication Enabled"), err); err != nil {
		return err
	}
	if _, err := r.Authenticate(r.Ctx, "root", ""); err == nil {
		r.Notef("Warning: the password of root is empty, so anybody can log in as root.")
	} else if isNoPasswordUser(err) && r.SecretFile == "" {
		r.Notef("Warning: root has no password. Only a client whose TLS certificate has the common name root can now administer users and the cluster.")
	}
	return nil
}

// EnableWithRoot is for the holder of a secret. It first adds the user root, who then needs no password.
func EnableWithRoot(r cli.Request) (*clientv3.AuthEnableResponse, error) {
	_, err := r.UserAddWithOptions(r.Ctx, "root", "", &clientv3.UserAddOptions{NoPassword: true})
	if err != nil && !storeerr.Is(err, rpctypes.ErrUserAlreadyExist) {
		return nil, err
	}
	return enableWithRootRole(r)
}

// enableWithRootRole first gives the user root the role root. The role may already exist without being granted.
func enableWithRootRole(r cli.Request) (*clientv3.AuthEnableResponse, error) {
	if _, err := r.RoleAdd(r.Ctx, "root"); err != nil && !storeerr.Is(err, rpctypes.ErrRoleAlreadyExist) {
		return nil, err
	}
	if _, err := r.UserGrantRole(r.Ctx, "root", "root"); err != nil {
		return nil, err
	}
	return r.AuthEnable(r.Ctx)
}
