package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/build"
	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/help"
	"github.com/coordd/coordd/cmd/internal/manpages"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// variablePrefix begins the environment variable of each flag.
const variablePrefix = "LOCKSMITHCTL_"

const rootHelp = `locksmithctl shows and changes the reboot slots of a group of machines.

A machine needs a slot of its group to reboot. A group has one slot by default, so one machine
is down at a time. A slot has no time limit: its machine keeps it until it is back and healthy, or
until somebody unlocks it. 'plan' shows which machine is next, 'explain' why a machine waits.

On a machine with locksmithd, its store, prefix, credentials and group apply unless a flag or a variable
says otherwise. Its credentials go only to its own endpoints. Only set-max uses the group "default",
and warns if the machine has another.

If the store has a secret, credentials with the role reboots may read everything, take and release slots,
and pause a group. Use the role operator for all other changes.

Flags take one dash or two. Each has an environment variable, except --force of lock and reboot:
LOCKSMITHCTL_ETCD_CAFILE is --etcd-cafile. The flag overrides the variable. coordctl's names work too:
--endpoints, --cacert, --cert, --key, --user, --password and -w.

Exit codes:
  0  done
  1  failed or refused
  2  wrong command line
'locksmithctl help rollout' has those for the states of a rollout.

Errors are text on standard error, also with -o json. Standard output is then empty.`

func newRootCommand(environ []string, args ...string) *cobra.Command {
	s := &session{euid: os.Geteuid, declared: map[*cobra.Command]command{}}
	root := &cobra.Command{
		Use:   "locksmithctl",
		Short: "Show and change the reboot slots of a group of machines",
		Long:  rootHelp,
		Example: `  locksmithctl status
  locksmithctl plan
  locksmithctl explain web-7
  locksmithctl pause --reason 'the new kernel does not boot'
  locksmithctl --credentials alice set-max 2
  locksmithctl unlock 4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1`,
		Version:       build.Version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			return s.configure(cmd, args, environ)
		},
	}
	root.SetVersionTemplate("locksmithctl version {{.Version}}\n")
	s.bind(root.PersistentFlags())
	group := func(id, title string, commands ...command) {
		var built []*cobra.Command
		for _, c := range commands {
			built = append(built, s.build(c, command{Call: request.callGroup}))
		}
		help.AddGroup(root, id, title, built...)
	}
	group("look", "Show state:", statusCommand, withFlags(planCommand), withFlags(updatesCommand), explainCommand,
		withFlags(watchCommand), withFlags(historyCommand), withFlags(simulateCommand))
	group("change", "Change state:", withFlags(lockCommand), withFlags(unlockCommand), withFlags(forgetCommand), setMaxCommand,
		rolloutCommand, withFlags(policyCommand), withFlags(pauseCommand), withFlags(resumeCommand), withFlags(holdCommand), unholdCommand,
		membersCommand, withFlags(rebootCommand), sendNeedRebootCommand)
	group("serve", "Serve Zincati:", withFlags(serveCommand))
	group("services", "Run, restart and start services:", serviceCommand, withFlags(restartCommand), startSlotCommand)
	s.completeFlags(root)
	environment.AddAliases(root)
	manpages.AddCommand(root)
	help.Install(root, firstScreen)
	s.args = environment.DoubleDashes(root, args)
	root.SetArgs(s.args)
	return root
}

var firstScreen = help.Screen{
	Usage:    "COMMAND [flags]",
	Commands: []string{"plan", "explain", "pause", "resume", "hold", "unlock", "policy", "rollout start", "rollout status", "service list"},
	Flags: []help.Flag{
		{Name: "group", Value: "NAME", Text: "the group of machines"},
		{Name: "credentials", Value: "DIR", Text: "endpoints and login; a machine with locksmithd uses the agent's"},
		{Name: "dry-run", Text: "show what would happen, and change nothing"},
		{Name: "output", Value: "json", Text: "output for scripts; short: -o"},
	},
}

// configure completes the flags of a command from the environment and the agent's settings, and checks them.
func (s *session) configure(cmd *cobra.Command, args, environ []string) error {
	s.cmd = cmd
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return nil // the flags of the line to complete override the environment, and are not read yet
	}
	if isHolder(cmd) {
		if err := s.checkHolderNames(args[0], environ); err != nil {
			return err
		}
	}
	for _, variable := range environ {
		if due, ok := strings.CutPrefix(variable, "COORDD_DUE="); ok {
			s.due = due
		}
	}
	applicable := s.applicableVariables(s.withoutForce(environ))
	unknown, err := environment.Set(cmd.Flags(), variablePrefix, applicable)
	for _, name := range unknown {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: ignoring %s: locksmithctl has no such flag\n", name)
	}
	switch {
	case err != nil:
		return err
	case !slices.Contains([]string{"text", "json", "simple", "table"}, s.output):
		return fmt.Errorf("locksmithctl: output %q is neither text nor json", s.output)
	case s.client.Timeout <= 0:
		return fmt.Errorf("locksmithctl: timeout %v: it must be above 0", human.Duration(s.client.Timeout))
	}
	if err := s.clean(args); err != nil {
		return err
	}
	if err := s.follow(applicable); err != nil {
		return err
	}
	s.client.Username, s.client.Password = environment.Login(s.client.Username, s.client.Password)
	return nil
}

// clean removes hidden characters from the names of machines, units and groups, and from the user and the password.
func (s *session) clean(args []string) (err error) {
	if s.client.Username, err = input.Exact(s.client.Username); err != nil {
		return fmt.Errorf("locksmithctl: etcd-username: %w", err)
	}
	if s.client.Password, err = input.Exact(s.client.Password); err != nil {
		return fmt.Errorf("locksmithctl: etcd-password: %w", err)
	}
	if s.groupFlag, err = input.Clean(s.groupFlag); err != nil {
		return fmt.Errorf("locksmithctl: group: %w", err)
	}
	if s.prefixFlag, err = input.Clean(s.prefixFlag); err != nil {
		return fmt.Errorf("locksmithctl: prefix: %w", err)
	}
	if strings.HasPrefix(s.prefixFlag, "/") || strings.HasSuffix(s.prefixFlag, "/") {
		return fmt.Errorf("locksmithctl: prefix %q must not begin or end with a slash", s.prefixFlag)
	}
	for i, arg := range args {
		if args[i], err = input.Clean(arg); err != nil {
			return fmt.Errorf("locksmithctl: %q: %w", arg, err)
		}
	}
	return nil
}

func (s *session) bind(f *pflag.FlagSet) {
	f.SortFlags = false
	f.StringSliceVar(&s.client.Endpoints, "endpoint", []string{"http://127.0.0.1:2379"}, "URLs of the store's members, separated by commas")
	f.StringVar(&s.groupFlag, "group", "", "group of machines (default the agent's; for set-max and serve \""+slots.DefaultGroup+"\")")
	f.StringVar(&s.prefixFlag, "prefix", "", "start of all keys (default the agent's, or \""+slots.DefaultPrefix+"\")")
	f.StringVar(&s.client.Credentials, "credentials", "", "`directory` from 'coordctl credentials new', with a user and the endpoints (default $"+credentials.Variable+", or the agent's)")
	f.StringVar(&s.client.SecretFile, "secret-file", "", "`file` with the cluster's secret, to act as root (default the agent's)")
	f.StringVar(&s.client.CAFile, "etcd-cafile", "", "PEM file of the CAs that signed the store's certificates")
	f.StringVar(&s.client.CertFile, "etcd-certfile", "", "PEM file of this client's certificate")
	f.StringVar(&s.client.KeyFile, "etcd-keyfile", "", "PEM file of this client's key")
	f.StringVar(&s.client.Username, "etcd-username", "", "user of the store, as NAME, or as NAME:PASSWORD without --etcd-password")
	f.StringVar(&s.client.Password, "etcd-password", "", "password of the user; ps shows it, so prefer LOCKSMITHCTL_ETCD_PASSWORD")
	f.DurationVar(&s.client.Timeout, "timeout", 5*time.Second, "how long to wait for the store")
	f.StringVarP(&s.output, "output", "o", "text", "text or json; coordctl's simple and table are text")
	f.BoolVar(&s.dryRun, "dry-run", false, "show what would happen, and change nothing")
	f.BoolVar(&s.debug, "debug", false, "log to standard error")
	f.Bool("version", false, "print the version")
}
