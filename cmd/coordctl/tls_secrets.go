package main

import (
	"fmt"
	"net/url"
	"os"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/tlssecrets"
)

func tlsSecretsCommand(f *pflag.FlagSet) command {
	var cfg tlssecrets.Config
	server := f.String("api-server", "", "URL of the API server of Kubernetes")
	account := f.String("service-account", "/var/run/secrets/kubernetes.io/serviceaccount", "directory with the files token, namespace and ca.crt")
	f.StringSliceVar(&cfg.Hosts, "hosts", nil, "names and addresses at which clients reach the members")
	f.StringSliceVar(&cfg.PeerHosts, "peer-hosts", nil, "names and addresses at which members reach each other")
	return command{
		use:   "tls-secrets <prefix> --api-server URL --hosts NAMES --peer-hosts NAMES",
		short: "Create the certificates of a cluster as Secrets of Kubernetes",
		long: `Create the certificates of a cluster as Secrets of Kubernetes. Run it in a pod whose service account may get and create
Secrets, as the Job in deploy/kubernetes does. It creates those that are missing, and changes none:

  PREFIX-peer     members show it to each other; signed by PREFIX-peer-ca
  PREFIX-server   members show it to clients; signed by PREFIX-ca
  PREFIX-client   for clients, as the user root; signed by PREFIX-ca

Each has the keys tls.crt, tls.key and ca.crt. A CA and its certificates expire ten years after its creation.`,
		example: `  coordctl tls-secrets coordd --api-server https://kubernetes.default.svc \
    --hosts coordd,localhost --peer-hosts '*.coordd-members'`,
		offline: true,
		args:    exactly(1, "the prefix of the names of the Secrets"),
		run: func(r request) error {
			u, err := url.Parse(*server)
			switch {
			case err != nil || u.Scheme != "https" || u.Host == "":
				return badArguments("--api-server needs a URL that begins with https://, but got %q", *server)
			case len(cfg.Hosts) == 0 || len(cfg.PeerHosts) == 0:
				return badArguments("give --hosts and --peer-hosts: the names at which clients and members reach the members")
			}
			api, err := tlssecrets.NewAPI(u, os.DirFS(*account))
			if err != nil {
				return fmt.Errorf("read the service account in %s: %w; run this command in a pod, or give --service-account", *account, err)
			}
			cfg.Prefix, cfg.Report = r.args[0], r.stdout
			return tlssecrets.Create(r.ctx, api, cfg)
		},
	}
}
