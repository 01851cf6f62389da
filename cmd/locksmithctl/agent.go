package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
)

// groupUse is how a command treats the group of the machine's agent.
type groupUse int

const (
	showsGroup   groupUse = iota // it acts on that group, and its output names it
	namesGroup                   // likewise, but only a line on standard error names it
	quietGroup                   // likewise, but only on a terminal: scripts expect the output of CoreOS's program
	keepsDefault                 // scripts rely on it: it acts on the default group, and warns if the machine has another
	ignoresGroup                 // it has groups of its own, or none
)

// isOfCoreOS reports whether the locksmithctl of CoreOS has such a command, so that scripts may depend on its silence.
func (u groupUse) isOfCoreOS() bool { return u == quietGroup || u == keepsDefault }

// groupUse returns how the command that runs treats the group.
func (s *session) groupUse() groupUse {
	if s.isForCluster() {
		return ignoresGroup
	}
	return s.declared[s.cmd].Group
}

// isForCluster reports whether the command has --cluster, and so acts on all groups.
func (s *session) isForCluster() bool {
	cluster, err := s.cmd.Flags().GetBool("cluster")
	return err == nil && cluster
}

// follow takes from the machine's agent what no flag or variable has set.
func (s *session) follow(environ []string) error {
	s.machine = action.Find(s.cmd.Context(), environ)
	agent := &s.machine.Agent
	flags := s.cmd.Flags()
	if use := s.groupUse(); use != keepsDefault && use != ignoresGroup {
		s.usualGroup = agent.Machine.Group
	}
	s.prefixFlag = cmp.Or(s.prefixFlag, agent.Store.Prefix)
	if !flags.Changed("timeout") {
		s.client.Timeout = agent.Store.Timeout
	}
	if flags.Changed("credentials") && s.client.Credentials == "" {
		s.warn("--credentials is empty, so the default applies; on a member, that is the secret")
	}
	if isOfServices(s.cmd) {
		if err := s.followServiceFiles(environ); err != nil {
			return err
		}
	}
	if !s.namesAccess() {
		s.client.Credentials = environment.Folder(environ)
	}
	return s.completeLogin()
}

// completeLogin finds the endpoints for the caller's own credentials. A caller who has none gets those of the agent.
func (s *session) completeLogin() (err error) {
	flags := s.cmd.Flags()
	if s.client.Credentials != "" || s.client.SecretFile != "" {
		if !flags.Changed("endpoint") {
			s.client.Endpoints, err = s.machine.EndpointsFor(&s.client)
		}
		return s.explain("logging in", err)
	}

	ofAgent := s.machine.Agent.Store.Endpoints
	takesEndpoints := !flags.Changed("endpoint") && !slices.Equal(s.client.Endpoints, ofAgent)
	if takesEndpoints {
		s.client.Endpoints = ofAgent
	}
	s.withheld = s.machine.LendCredentials(&s.client)

	// An error about the endpoints must say where they are from, which depends on the credentials.
	if takesEndpoints {
		return environment.SetBy(flags, "endpoint", strings.Join(ofAgent, ","), s.endpointOrigin())
	}
	return nil
}

// endpointOrigin names the place where an operator changes the endpoints of this machine.
func (s *session) endpointOrigin() string {
	if s.client.Credentials != "" {
		if folder, err := credentials.Read(s.client.Credentials); err == nil && slices.Equal(folder.Endpoints, s.machine.Agent.Store.Endpoints) {
			return filepath.Join(s.client.Credentials, credentials.EndpointsFile)
		}
	}
	return "the settings of locksmithd"
}

// namesAccess reports whether a flag, or its variable, says as whom to call, or rules out TLS.
func (s *session) namesAccess() bool {
	c := &s.client
	isPlain := s.cmd.Flags().Changed("endpoint") && setting.HasPlain(c.Endpoints)
	return isPlain || cmp.Or(c.Credentials, c.SecretFile, c.CAFile, c.CertFile, c.Username) != ""
}

// isStartSlot reports whether a command runs in the unit of another service, whose environment has that service's credentials.
func isStartSlot(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.Parent().Name() == "start-slot"
}

// applicableVariables returns environ without the variables that the command line rules out.
func (s *session) applicableVariables(environ []string) []string {
	if isStartSlot(s.cmd) {
		isFolder := func(variable string) bool { return strings.HasPrefix(variable, credentials.Variable+"=") }
		environ = slices.DeleteFunc(slices.Clone(environ), isFolder)
	}
	kept, warnings := environment.ResolveAccess(s.cmd.Flags(), environ, variablePrefix)
	for _, warning := range warnings {
		s.warn("%s", warning)
	}
	return kept
}

// checkSettings reports settings of the agent that could not be read. A command that changes the machine's group, or
// takes the machine down, does not guess the group. unlock still tries, since it releases only the slot of its machine.
func (s *session) checkSettings(doing string) error {
	if s.machine.AgentErr == nil {
		return nil
	}
	why := "cannot use the settings of locksmithd: " + strings.ReplaceAll(s.machine.AgentErr.Error(), "\n", "; ")
	changesGroup := s.cmd.GroupID == "change" && s.usualGroup != "" && s.cmd.Name() != "unlock"
	needsGroup := s.cmd.Name() == "restart" && !s.cmd.Flags().Changed("release") || changesGroup ||
		isOfRollouts(s.cmd) && s.cmd.Name() == "start"
	if needsGroup && !s.cmd.Flags().Changed("group") {
		return &failure{text: "Error " + doing + ": " + why, hint: "Run 'locksmithd config' as root to check them, or give --group and --endpoint."}
	}
	s.warn("%s", why)
	return nil
}

// announceGroup says on standard error which group a command acts on, if its output does not.
func (s *session) announceGroup() {
	use, own := s.groupUse(), s.machine.Agent.Machine.Group
	switch {
	case s.missesOwnGroup():
		s.warn("%s acts on group %s, but this machine is in group %s. For that one, run: %s",
			s.cmd.Name(), s.groupName(), own, s.commandFor(own))
	case use == namesGroup, use.isOfCoreOS() && logging.IsTerminal(s.cmd.ErrOrStderr()):
		fmt.Fprintf(s.cmd.ErrOrStderr(), "Group %s\n", s.groupName())
	}
}

// missesOwnGroup reports whether a command keeps the default group, although this machine has another.
func (s *session) missesOwnGroup() bool {
	own := s.machine.Agent.Machine.Group
	return s.groupUse() == keepsDefault && s.groupFlag == "" && own != "" && own != s.groupName()
}

// checkGroupName keeps commands that take a slot from creating a group whose name is a mistake. Those that set a policy
// create it, with a warning.
func (s *session) checkGroupName() error {
	if restart.IsGroup(s.groupName()) {
		return nil
	}
	check := func(ctx context.Context) error {
		warning, err := s.group.CheckName(ctx)
		if err == nil && warning != "" {
			s.warn("%s", warning)
		}
		return err
	}
	switch s.cmd.Name() {
	case "lock", "reboot":
		return s.within(check)
	case "restart": // it waits for a store that is down
		if err := s.within(check); errors.Is(err, slots.ErrName) && !s.cmd.Flags().Changed("release") {
			return err
		}
	case "set-max", "policy", "pause", "plan":
		ctx, cancel := context.WithTimeout(s.cmd.Context(), min(warningTimeout, s.client.Timeout))
		defer cancel()
		if warning, _ := s.group.CheckName(ctx); warning != "" { // the command itself reports a store that does not answer
			s.warn("%s", warning)
		}
	}
	return nil
}
