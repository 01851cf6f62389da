package credentials

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/tlssecrets"
)

func kubernetesCredentialsCommand(f *pflag.FlagSet) cli.Command {
	var wanted rights
	wanted.bind(f)
	force := f.Bool("force", false, "issue the credentials although user authentication is disabled; they permit everything whenever it is disabled")
	return cli.Command{
		Use:   "kubernetes NAME",
		Short: "Create a user of the cluster in deploy/kubernetes, and print a Secret with its credentials",
		Long: `Create a user for the application NAME, and print the Secret NAME-coordd. Mounted in a pod, it is a credentials directory for
COORDD_CREDENTIALS, with the keys endpoints, user, password, ca.pem, tls.crt and tls.key. It also has the CA as ca.crt.
The flags for its rights are those of 'coordctl credentials new'. Standard input must have the Secret coordd-ca
as JSON, whose key signs the certificate. See docs/guides/kubernetes.md.

Members refuse the certificate while user authentication is disabled, as after the loss of all data, unless you give --force.

Each run creates another user, whose name is NAME and a random suffix. So the old Secret works until you delete its user,
and no later user revives its certificate.`,
		Example: `  kubectl get secret coordd-ca --output json | \
    kubectl exec -i coordd-0 -- coordctl credentials kubernetes shop --prefix /shop/ | \
    kubectl apply --namespace shop -f -`,
		Args:  cli.OneNonEmpty("the name of an application"),
		Check: wanted.check,
		Run: func(r cli.Request) error {
			application, err := newApplication(r, !*force)
			if err != nil {
				return err
			}
			return r.Connect(func(r cli.Request) error {
				if err := r.Timed(func(r cli.Request) error { return requireUsersOn(r, *force) }); err != nil {
					return err
				}
				endpoints, err := cli.TimedCall(r, allVoterURLs)
				if err != nil {
					return err
				}
				if err := addApplicationUser(r, application, wanted.roles()); err != nil {
					return err
				}
				r.Notef("Created the user %s for the Secret %s.", application.User, application.SecretName)
				return application.WriteSecret(r.Stdout, endpoints)
			})
		},
	}
}

// newApplication makes credentials with the CA on standard input. It changes nothing in the cluster.
func newApplication(r cli.Request, needsUsers bool) (*tlssecrets.Application, error) {
	if err := tlssecrets.CheckName(r.Args[0]); err != nil {
		return nil, exit.BadArguments("%w", err)
	}
	if !r.HasCAFlag() {
		return nil, exit.WithAdvice(exit.BadArguments("this command is for the cluster in deploy/kubernetes, and needs its --cacert"),
			"run it in the pod coordd-0; for a cluster with a secret, use `coordctl credentials new`")
	}
	cfg, err := r.Config()
	if err != nil {
		return nil, err
	}
	application, err := tlssecrets.NewApplication(r.Args[0], r.Cmd.InOrStdin(), cfg.TLS.RootCAs, needsUsers)
	if err != nil {
		return nil, exit.WithAdvice(exit.BadArguments("standard input: %w", err),
			"send it the output of `kubectl get secret coordd-ca --output json`, and give kubectl exec the flag -i")
	}
	return application, nil
}

// allVoterURLs returns the client URLs of the voters. Behind one Service, a client could not leave a silent member for another one.
func allVoterURLs(r cli.Request) ([]string, error) {
	view, err := observeMembers(r)
	if err != nil {
		return nil, err
	}

	machines, wanted := voterURLs(view)
	if len(machines) < wanted {
		return nil, exit.WithAdvice(fmt.Errorf("the Secret would name only %d of %d voters", len(machines), wanted),
			"run the command again when all pods are ready")
	}
	return clientURLs(slices.Concat(machines...)), nil
}

// requireUsersOn fails while roles restrict nobody. It does not turn users on, since that can lock out running clients.
func requireUsersOn(r cli.Request, force bool) error {
	status, err := r.AuthStatus(r.Ctx)
	switch {
	case err != nil || status.Enabled:
		return err
	case force:
		r.Notef("Warning: these credentials permit everything until you run: coordctl auth enable")
		r.Notef("Afterwards, create the Secret again without --force, so that it permits nothing if the cluster loses its users.")
		return nil
	}
	return exit.WithAdvice(errors.New("user authentication is disabled, so these credentials would permit everything"),
		"run `coordctl user add root --no-password` and `coordctl auth enable`; if running applications need their credentials before that, give --force")
}

// addApplicationUser leaves no user behind if a role does not exist. After a later failure, nobody has the user's credentials.
func addApplicationUser(r cli.Request, a *tlssecrets.Application, roles []access.Role) error {
	steps := []func(cli.Request) error{
		func(r cli.Request) error { return cli.ErrorOf(r.UserAdd(r.Ctx, a.User, a.Password)) },
		func(r cli.Request) error { return setRandomPassword(r, a.User, a.Password) },
	}
	for _, role := range roles {
		if err := role.Ensure(r); err != nil {
			return err
		}
		steps = append(steps, func(r cli.Request) error { return cli.ErrorOf(r.UserGrantRole(r.Ctx, a.User, role.Name)) })
	}
	for _, step := range steps {
		if err := r.Timed(step); err != nil {
			return fmt.Errorf("the user %s is not complete, so delete it if it exists, and run the command again: %w", a.User, err)
		}
	}
	return nil
}
