package main

import (
	"fmt"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/version"

	"github.com/coordd/coordd/cmd/coordctl/internal/access"
	"github.com/coordd/coordd/cmd/coordctl/internal/backup"
	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/cluster"
	"github.com/coordd/coordd/cmd/coordctl/internal/credentials"
	"github.com/coordd/coordd/cmd/coordctl/internal/kv"
	"github.com/coordd/coordd/cmd/coordctl/internal/locks"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/build"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/help"
)

func newRootCommand() *cobra.Command {
	s := new(cli.Session)
	root := &cobra.Command{
		Use:   "coordctl",
		Short: "Command line client for coordd and etcd",
		Long: `coordctl talks to a coordd or etcd cluster.

If the cluster has a secret, root on a member may run every command. Elsewhere, give --credentials a directory
from 'coordctl credentials new', made with --prefix for keys, --lock-prefix for the commands under
"Coordination", or --role root to manage the cluster.

Every global flag can also be set in the environment: --dial-timeout is COORDCTL_DIAL_TIMEOUT
or ETCDCTL_DIAL_TIMEOUT. The flag wins over COORDCTL_*, which wins over ETCDCTL_*.

The names of locksmithctl's flags work too: --endpoint, --etcd-cafile, --etcd-certfile,
--etcd-keyfile, --etcd-username, --etcd-password and -o.

Exit codes, unless the help of a command has others:
  0    success; also after you interrupt watch or elect
  1    the cluster refused or did not answer; a member is unhealthy; a lock was lost
  2    the login failed, or a lease command failed
  3    the input of txn or 'watch -i' has a syntax error
  4    a flag or the output format has an unsupported value
  5    the server ended a watch; a snapshot or a check was interrupted
  6    'check data' or 'backup verify' found damage
  128  wrong arguments
  that of the command that coordctl ran, or 128 and the number of the signal that ended it`,
		Example: `  coordctl put greeting hello
  coordctl get greeting
  coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379 endpoint status -w table`,
		Version:       build.Version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Name() == cobra.ShellCompRequestCmd {
				return nil // cobra has not parsed the flags of the line to complete, which override the environment
			}
			if err := s.Prepare(cmd); err != nil {
				return err
			}
			if s.Format == "text" { // locksmithctl's name for simple
				s.Format = "simple"
			}
			return nil
		},
	}
	root.SetFlagErrorFunc(cli.UsageError)
	root.SetVersionTemplate("coordctl version: {{.Version}}\nAPI version: " + version.APIVersion + "\n")
	s.Bind(root.PersistentFlags())
	cli.SetChoices(root.PersistentFlags(), "write-out", output.AllFormats.List()...)
	group := func(id, title string, commands ...cli.Command) {
		var built []*cobra.Command
		for _, c := range commands {
			built = append(built, s.Build(c))
		}
		help.AddGroup(root, id, title, built...)
	}
	group("kv", "Keys and leases:", kv.Commands()...)
	group("cluster", "Cluster:", append(cluster.Commands(), backup.Commands()...)...)
	group("coordination", "Coordination:", locks.Commands()...)
	group("auth", "Users and roles:", append(access.Commands(), credentials.Command)...)
	group("other", "Other:",
		cli.WithFlags(cluster.PlayCommand), cli.WithFlags(kv.MakeMirrorCommand), cluster.CheckCommand(cli.WithFlags(backup.CheckDataCommand)),
		optionsCommand, completionCommand(), versionCommand)
	root.SetHelpCommandGroupID("other")
	environment.AddAliases(root)
	help.Install(root, firstScreen)
	return root
}

var firstScreen = help.Screen{
	Usage:    "COMMAND [flags]",
	Commands: []string{"status", "get", "put", "del", "watch", "run", "locks", "jobs", "member list", "snapshot save", "console"},
	Flags: []help.Flag{
		{Name: "endpoints", Value: "HOST:PORT,…", Text: "the members to ask; root on a member needs no flags"},
		{Name: "credentials", Value: "DIR", Text: "endpoints and login, from 'coordctl credentials new'"},
		{Name: "write-out", Value: "FORMAT", Text: "table for people, json for scripts; short: -w"},
	},
}

var optionsCommand = cli.Command{
	Use:     "options",
	Short:   "Print the global flags",
	Example: `  coordctl options`,
	Offline: true,
	Run: func(r cli.Request) error {
		_, err := fmt.Fprintf(r.Stdout, "The following options can be passed to any command:\n\n%s", r.Cmd.Root().PersistentFlags().FlagUsages())
		return err
	},
}

var versionCommand = cli.Command{
	Use:     "version",
	Short:   "Print the version of coordctl and of the API it speaks",
	Example: `  coordctl version`,
	Offline: true,
	Formats: output.AllFormats,
	Ask: func(cli.Request) (output.Result, error) {
		shown := struct {
			Version    string `json:"version"`
			APIVersion string `json:"api_version"`
		}{build.Version(), version.APIVersion}
		return output.Result{JSON: shown, Text: func(t *output.Text) {
			t.Linef("coordctl version: %s\nAPI version: %s", shown.Version, shown.APIVersion)
			t.Quoted("Version", shown.Version)
			t.Quoted("APIVersion", shown.APIVersion)
		}}, nil
	},
}
