package access

import (
	"fmt"
	"os"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/tlssecrets"
	"github.com/coordd/coordd/recipes/retry"
)

func tlsSecretsCommand(f *pflag.FlagSet) cli.Command {
	var cfg tlssecrets.Config
	server := f.String("api-server", "", "URL of the API server of Kubernetes")
	account := f.String("service-account", "/var/run/secrets/kubernetes.io/serviceaccount", "directory with the files token, namespace and ca.crt")
	f.StringSliceVar(&cfg.Hosts, "hosts", nil, "names and addresses at which clients reach the members")
	f.StringSliceVar(&cfg.PeerHosts, "peer-hosts", nil, "names and addresses at which members reach each other")
	interval := f.Duration("interval", 0, "keep running, and repeat after this time; 0: run once")
	return cli.Command{
		Use:   "tls-secrets <prefix> --api-server URL --hosts NAMES --peer-hosts NAMES",
		Short: "Create the certificates of a cluster as Secrets of Kubernetes",
		Long: `Create the certificates of a cluster as Secrets of Kubernetes. Run it in a pod whose service account may get and create
Secrets, as deploy/kubernetes does. It creates those that are missing, and changes none:

  PREFIX-peer     members show it to each other; signed by PREFIX-peer-ca
  PREFIX-server   members show it to clients; signed by PREFIX-ca
  PREFIX-client   for administrators and the backup, as the user root; signed by PREFIX-ca

Each has the keys tls.crt, tls.key and ca.crt. A CA and its certificates expire ten years after its creation.
It fails, and creates nothing, if the Secrets would not work together or lack one of the names, or if a client could act as a member.

'coordctl credentials kubernetes' makes the Secret of an application.`,
		Example: `  coordctl tls-secrets coordd --api-server https://kubernetes.default.svc \
    --hosts coordd,localhost --peer-hosts '*.coordd-members'`,
		Offline: true,
		Args:    cli.Exactly(1, "the prefix of the names of the Secrets"),
		Run: func(r cli.Request) error {
			u, err := tlssecrets.ParseServer(*server)
			switch {
			case err != nil:
				return exit.BadArguments("--api-server %v", err)
			case len(cfg.Hosts) == 0 || len(cfg.PeerHosts) == 0:
				return exit.BadArguments("give --hosts and --peer-hosts: the names at which clients and members reach the members")
			case *interval < 0:
				return exit.BadArguments("--interval must not be negative")
			}
			cfg.Prefix, cfg.Report = r.Args[0], r.Stdout
			defer r.UntilInterrupted()()
			for {
				api, err := tlssecrets.NewAPI(u, os.DirFS(*account)) // each time, because its token expires
				if err != nil {
					return fmt.Errorf("read the service account in %s: %w; run this command in a pod, or give --service-account", *account, err)
				}
				err = tlssecrets.Create(r.Ctx, api, cfg)
				if *interval == 0 || err != nil && r.Ctx.Err() == nil {
					return err
				}
				if !retry.Sleep(r.Ctx, *interval) {
					return nil
				}
			}
		},
	}
}
