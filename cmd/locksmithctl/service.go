package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/variables"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/elected"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

var serviceCommand = command{
	Use:   "service",
	Short: "Run a service on exactly one machine, or a timer once in the fleet",
	Long: `service runs an unchanged systemd service on exactly one machine, while the others stand by. Run this on each machine:
  systemctl enable --now lock-leader@scheduler
For the service of a timer that stands alone, this makes one machine run it for each due time:
  systemctl enable --now lock-timer@report

Both use the credentials in /etc/locksmith/services/UNIT, or else those of the agent. To make that directory, run on a member:
  coordctl credentials new scheduler --lock-prefix scheduler/
They read the variables of their flags from /etc/locksmith/services/UNIT.env, for example LOCKSMITHCTL_TTL=30s.`,
	Example: `  locksmithctl service list
  locksmithctl service move scheduler --to web-2`,
	Sub: []command{
		serviceListCommand, withFlags(serviceMoveCommand), serviceForgetCommand, serviceUngateCommand,
		withFlags(serviceLeadCommand), withFlags(serviceTimerCommand), withFlags(serviceFenceCommand),
	},
	Group: ignoresGroup,
}

func isOfServices(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.Parent().Name() == "service"
}

// isHolder reports whether a command is that of lock-leader@ or lock-timer@.
func isHolder(cmd *cobra.Command) bool {
	return isOfServices(cmd) && slices.Contains([]string{"lead", "timer"}, cmd.Name())
}

// followServiceFiles makes a command use the store, the credentials and the name that lock-leader@ has for the unit in its first
// argument. Flags and variables that choose a store or a login come first.
func (s *session) followServiceFiles(environ []string) error {
	flags := s.cmd.Flags()
	if flags.NArg() == 0 {
		return nil
	}
	unit := flags.Arg(0)
	s.serviceName = elected.DefaultName(unit)
	if s.namesAccess() || environment.Folder(environ) != "" {
		return s.checkHolderVariables(unit, environ)
	}
	if !flags.Changed("endpoint") {
		ofFile := config.ControlVariables(elected.VariablesFile(unit))
		environ = slices.Concat(environ, ofFile)
		if _, err := environment.Set(flags, variablePrefix, ofFile); err != nil { // those of lead are unknown to the others
			return err
		}
		for _, v := range ofFile {
			if name, ok := strings.CutPrefix(v, variablePrefix+"NAME="); ok {
				s.serviceName = cmp.Or(name, s.serviceName)
			}
		}
	}
	if !s.namesAccess() {
		s.client.Credentials = elected.Credentials(unit)
	}
	return s.checkHolderVariables(unit, environ)
}

// checkHolderVariables refuses to hold a lease for a unit unless all settings of its file are among the variables in effect.
// Under another name, the service would run beside the leader.
func (s *session) checkHolderVariables(unit string, environ []string) error {
	if !isHolder(s.cmd) {
		return nil
	}

	isSetting := func(name string) bool { return environment.Flag(s.cmd.Flags(), variablePrefix, name) != nil }
	return config.CheckUnitVariables(elected.VariablesFile(unit), isSetting, environ)
}

// checkHolderNames refuses to hold a lease for a unit if the name of its file, or of a variable, is misspelled. The lost
// setting may be the name of the election, or the store.
func (s *session) checkHolderNames(unit string, environ []string) error {
	path := elected.VariablesFile(unit)
	if path == "" { // the command refuses the unit
		return nil
	}

	settings := variables.Of(s.cmd.Flags(), variablePrefix)
	unknown := variables.CheckFile(path, settings)
	if unknown == nil { // the environment repeats the mistakes of the file
		unknown = variables.CheckEnvironment(environ, settings)
	}

	if slices.Contains(environ, variablePrefix+"NAME=") { // as from a template with an unset variable
		unknown = errors.Join(unknown, errors.New(variablePrefix+"NAME is empty: give the name that the other machines have, or remove the setting"))
	}

	name := elected.DefaultName(unit)
	misnamed := config.CheckFileName(path, environ, "lock-leader@"+name, "lock-timer@"+name)
	if err := errors.Join(unknown, misnamed); err != nil {
		return s.holderFailure(&action.Error{Text: strings.ReplaceAll(err.Error(), "\n", "; ")})
	}
	return nil
}

var serviceListCommand = command{
	Use:   "list [NAME]",
	Short: "Show who leads each service, and who stands by",
	Long: `list shows who leads each service and since when, which machines stand by, and why a candidate is not ready.
Without NAME, it lists the services that the user may read. The role lock-viewer sees all.`,
	Example: `  locksmithctl service list scheduler`,
	Doing:   "listing services",
	Args:    cobra.MaximumNArgs(1),
	Ask: func(r request) (result, error) {
		found, err := r.namedServices()
		if err != nil {
			return result{}, err
		}

		found = append([]services.Service{}, found...) // JSON never has null
		return result{JSON: found, Text: func(w io.Writer) { render.Services(w, found) }}, nil
	},
}

// namedServices returns the service that the command names or, without a name, all that the user may read.
func (r request) namedServices() ([]services.Service, error) {
	if r.serviceName == "" {
		return services.List(r.Ctx, r.store)
	}
	found, err := elected.Find(r.Ctx, r.store, r.serviceName)
	return []services.Service{found}, err
}

func serviceMoveCommand(f *pflag.FlagSet) command {
	var to, reason string
	var wait time.Duration
	f.StringVar(&to, "to", "", "`host` that is to lead (default the standby that has waited longest)")
	addReason(f, &reason, "why, for the journal of the leader")
	f.DurationVar(&wait, "wait", 10*time.Minute, "longest wait for the stop and the start")
	return command{
		Use:   "move NAME",
		Short: "Move a service to a standby",
		Long: `move asks the leader to stop the service and hand over, and returns when the service runs on a standby. The old
leader becomes a standby. move changes nothing if no standby is ready. If the stop fails, as with a mount that is busy,
move fails with the reason, and the leader starts the service again.`,
		Example: `  locksmithctl service move scheduler
  locksmithctl service move scheduler --to web-2 --reason 'more memory'`,
		Args: cobra.ExactArgs(1),
		Check: func(request) error {
			if wait <= 0 {
				return fmt.Errorf("--wait %v must be above 0", human.Duration(wait))
			}
			return nil
		},
		Run: func(r request) error {
			ctx, cancel := context.WithTimeout(r.Ctx, wait)
			defer cancel()

			r.Doing = "moving " + r.serviceName
			return r.connect(func(r request) error {
				move := elected.Move{
					Store: r.store, Name: r.serviceName, To: to, Reason: cmp.Or(reason, "moved by "+caller()),
					Timeout: r.client.Timeout, DryRun: r.dryRun, Report: r.note,
				}
				moved, outcome, err := move.Run(ctx)
				if err != nil {
					return err
				}
				return r.print(say(moved, "%s\n", outcome))
			})
		},
	}
}

var serviceForgetCommand = command{
	Use:   "forget NAME [HOST]",
	Short: "Remove a candidate that is gone for good, or a whole service",
	Long: `forget removes a candidate whose machine is gone for good. Until then, the last other candidate does not reboot.
Without HOST, it removes all candidates, which ends the alert for a service without a leader. It removes none that is ready.
'systemctl disable --now lock-leader@UNIT' removes a machine that still runs.`,
	Example: `  locksmithctl service forget scheduler web-3`,
	Doing:   "forgetting",
	Args:    cobra.RangeArgs(1, 2),
	Ask: func(r request) (result, error) {
		gone, err := elected.Removable(r.Ctx, r.store, r.serviceName, r.arg(1))
		if err != nil {
			return result{}, err
		}

		var hosts []string
		for _, candidate := range gone {
			hosts = append(hosts, line.Printable(candidate.Host))
			if r.dryRun {
				continue
			}
			if err := services.Forget(r.Ctx, r.store, candidate); err != nil {
				return result{}, err
			}
		}
		return r.did(gone, "Would forget", "Forgot", strings.Join(hosts, ", ")+" as a candidate for "+r.serviceName+"."), nil
	},
}

var serviceUngateCommand = command{
	Use:   "ungate UNIT",
	Short: "Let a service start without the election that this machine has left",
	Long: `ungate lets the service UNIT and its parts start on this machine, even while another machine runs them. Until then, they
stay stopped on a machine that has left the election, also after a boot.

It removes the file that lock-leader@UNIT has left in /etc/locksmith/gated, and reloads systemd. It starts nothing, needs neither
the store nor any settings, and refuses while lock-leader@UNIT is enabled or running.`,
	Example: `  systemctl disable --now lock-leader@scheduler
  locksmithctl service ungate scheduler`,
	Edit:      readNoSettings,
	LinuxOnly: true,
	Args:      cobra.ExactArgs(1),
	Check:     refuseDryRun,
	Run: func(r request) error {
		outcome, err := elected.Ungate(r.Ctx, r.Args[0])
		if errors.Is(err, fs.ErrPermission) {
			return &failure{text: "Error: " + err.Error(), hint: "Run it as root."}
		}
		if err != nil {
			return &failure{text: "Error: " + err.Error()}
		}

		_, err = fmt.Fprintln(r.cmd.OutOrStdout(), outcome)
		return err
	},
}

// readNoSettings is for a command that must work whatever the settings are.
func readNoSettings(cmd *cobra.Command) {
	cmd.PersistentPreRunE = func(*cobra.Command, []string) error { return nil }
}

// adviseOnServiceAccess is adviseOnAccess for the election of a service.
func (s *session) adviseOnServiceAccess() string {
	name := s.serviceName
	if name == "" {
		return "Name a service that this machine has credentials for, or give --credentials with the role lock-viewer."
	}
	return fmt.Sprintf("On a member, run 'coordctl credentials new USER --lock-prefix %s/', and copy the directory to /etc/locksmith/services/UNIT. "+
		"Or run there: coordctl credentials grant %s --lock-prefix %[1]s/", input.ShellWord(name), input.ShellWord(s.userName()))
}
