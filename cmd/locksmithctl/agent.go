package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/cmd/internal/locksmith/control"
	"github.com/coordd/coordd/cmd/internal/locksmith/restart"
	"github.com/coordd/coordd/cmd/internal/locksmith/unitname"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/credentials"
)

// groupUse is how a command treats the group of the machine's agent.
type groupUse int

const (
	showsGroup   groupUse = iota // it acts on that group, and its output names it
	namesGroup                   // likewise, but only a line on standard error names it
	keepsDefault                 // scripts rely on it: it acts on the default group, and warns if the machine has another
	ignoresGroup                 // it has groups of its own, or none
)

func groupUseOf(cmd *cobra.Command) groupUse {
	if cluster, err := cmd.Flags().GetBool("cluster"); err == nil && cluster {
		return ignoresGroup
	}
	if isOfRollouts(cmd) {
		return showsGroup
	}
	switch cmd.Name() {
	case "lock", "unlock", "set-max", "status":
		return keepsDefault
	case "policy", "history", "reboot", "simulate", "forget":
		return namesGroup
	case "restart", "serve", "acquire", "release":
		return ignoresGroup
	}
	return showsGroup
}

// follow takes from the machine's agent what no flag or variable has set.
func (s *session) follow(environ []string) error {
	s.agentInput = config.Input{Environ: environ}
	s.agent, s.agentErr = control.Find(s.cmd.Context(), s.agentInput)
	flags, store := s.cmd.Flags(), &s.agent.Store
	if use := groupUseOf(s.cmd); use == showsGroup || use == namesGroup {
		s.usualGroup = s.agent.Machine.Group
	}
	s.prefixFlag = cmp.Or(s.prefixFlag, store.Prefix)
	if !flags.Changed("timeout") {
		s.client.Timeout = store.Timeout
	}
	if s.client.Credentials != "" || s.client.SecretFile != "" {
		return s.useOwnAccess()
	}
	if !flags.Changed("endpoint") && !slices.Equal(s.client.Endpoints, store.Endpoints) {
		if err := environment.SetBy(flags, "endpoint", strings.Join(store.Endpoints, ","), "the settings of locksmithd"); err != nil {
			return err
		}
	}
	if store.IsProtected() {
		s.useAgentsAccess()
		return nil
	}
	isOther := func(endpoint string) bool { return !slices.ContainsFunc(store.Endpoints, sameEndpoint(endpoint)) }
	if !slices.ContainsFunc(s.client.Endpoints, isOther) {
		s.useCredentials()
	} else if store.Username != "" || store.CertFile != "" {
		s.withheld = "The credentials of locksmithd are only for its endpoints: " + strings.Join(store.Endpoints, ", ") + "."
	}
	return nil
}

// useOwnAccess finds the endpoints for -credentials or -secret-file.
func (s *session) useOwnAccess() error {
	c, store := &s.client, &s.agent.Store
	switch {
	case s.cmd.Flags().Changed("endpoint"):
	case c.Credentials != "":
		folder, err := credentials.Read(c.Credentials)
		if err != nil {
			return s.explain("logging in", err)
		}
		c.Endpoints = folder.Endpoints
	case store.SecretFile == c.SecretFile:
		c.Endpoints = store.Endpoints
	default:
		c.Endpoints = []string{config.LocalMember}
	}
	return nil
}

// useAgentsAccess takes the agent's folder or secret, unless flags describe another store. They are safe for any endpoint,
// because they accept only members of their own cluster.
func (s *session) useAgentsAccess() {
	c, store := &s.client, &s.agent.Store
	if c.CAFile != "" || c.CertFile != "" || setting.HasPlain(c.Endpoints) {
		return
	}
	c.Credentials, c.SecretFile = store.Credentials, store.SecretFile
	if c.Username == "" && c.Password == "" && s.agent.Password != "" {
		c.Username, c.Password = store.Username, s.agent.Password
	}
}

func sameEndpoint(a string) func(string) bool {
	return func(b string) bool { return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/") }
}

// useCredentials adds those credentials of the agent that this user may read. Whoever gives a certificate or a user
// acts as that, so the agent's user is not added then.
func (s *session) useCredentials() {
	c, store := &s.client, s.agent.Store
	const forbidden = "This user cannot read the credentials of locksmithd: run this as root, or give your own."
	c.CAFile = cmp.Or(c.CAFile, store.CAFile)
	if c.CertFile != "" || c.KeyFile != "" {
		return
	}
	if setting.IsReadable(store.CertFile) && setting.IsReadable(store.KeyFile) {
		c.CertFile, c.KeyFile = store.CertFile, store.KeyFile
	} else if store.CertFile != "" {
		s.withheld = forbidden
	}
	if store.Username == "" || c.Username != "" && c.Username != store.Username {
		return
	}
	store.Password = config.Secret(s.agent.Password)
	ofAgent, _ := store.ClientConfig() // after an error it has no password
	if c.Password = cmp.Or(c.Password, ofAgent.Password); c.Password != "" {
		c.Username = store.Username
	} else {
		s.withheld = forbidden
	}
}

// checkSettings reports settings of the agent that could not be read. A command that changes the machine's group, or
// takes the machine down, does not guess the group.
func (s *session) checkSettings(doing string) error {
	if s.agentErr == nil {
		return nil
	}
	why := "cannot use the settings of locksmithd: " + strings.ReplaceAll(s.agentErr.Error(), "\n", "; ")
	needsGroup := s.cmd.Name() == "restart" && !s.cmd.Flags().Changed("release") || s.cmd.GroupID == "change" && s.usualGroup != "" ||
		isOfRollouts(s.cmd) && s.cmd.Name() == "start"
	if needsGroup && !s.cmd.Flags().Changed("group") {
		return &failure{text: "Error " + doing + ": " + why, hint: "Run 'locksmithd config' as root to check them, or give -group and -endpoint."}
	}
	s.warn("%s", why)
	return nil
}

func (s *session) warn(format string, args ...any) {
	fmt.Fprintf(s.cmd.ErrOrStderr(), "Warning: "+format+"\n", args...)
}

// announceGroup says on standard error which group a command acts on, if its output does not.
func (s *session) announceGroup() {
	use, own := groupUseOf(s.cmd), s.agent.Machine.Group
	switch {
	case use == keepsDefault && s.groupFlag == "" && own != "" && own != s.groupName():
		s.warn("%s acts on group %s, but this machine is in group %s. For that one, add: -group '%s'", s.cmd.Name(), s.groupName(), own, own)
	case use == namesGroup, use == keepsDefault && logging.IsTerminal(s.cmd.ErrOrStderr()):
		fmt.Fprintf(s.cmd.ErrOrStderr(), "Group %s\n", s.groupName())
	}
}

// checkGroupName keeps commands that take a slot from creating a group whose name is a mistake. Those that set a policy
// create it, with a warning.
func (s *session) checkGroupName() error {
	if unitname.IsGroup(s.groupName()) {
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
		ctx, cancel := context.WithTimeout(s.cmd.Context(), min(emptyTimeout, s.client.Timeout))
		defer cancel()
		if warning, _ := s.group.CheckName(ctx); warning != "" { // the command itself reports a store that does not answer
			s.warn("%s", warning)
		}
	}
	return nil
}

// emptyTimeout limits the look for machines, which only leads to a warning.
const emptyTimeout = 2 * time.Second

const maxGroupsShown = 10

// warnIfEmpty warns of a group without machines: its name may be wrong. Without an answer it says nothing.
//
// Scripts that take slots by hand need no agents, and may treat every output as an error. So their commands warn only
// if other groups have agents, and only on a terminal or on a machine with an agent.
func (s *session) warnIfEmpty() {
	use := groupUseOf(s.cmd)
	if use != ignoresGroup && unitname.IsGroup(s.groupName()) && restart.TemplateOf(s.groupName()) == s.groupName() {
		s.warnOfInstances()
	}
	isScript := use == keepsDefault && s.agent.Source == control.FromDefaults && !logging.IsTerminal(s.cmd.ErrOrStderr())
	if use == ignoresGroup || isScript {
		return
	}
	ctx, cancel := context.WithTimeout(s.cmd.Context(), emptyTimeout)
	defer cancel()
	if unitname.IsGroup(s.groupName()) {
		s.warnIfUnused(ctx, use)
		return
	}
	if has, err := s.group.HasMachines(ctx); has || err != nil {
		return
	}
	all, err := s.group.Snapshot(ctx)
	if err != nil {
		return
	}
	if others := groupsWithAgents(all); len(others) > 0 {
		s.warn("group %s has no machines. These groups have: %s. Choose one with -group.", s.groupName(), line.Few(others, ", ", maxGroupsShown))
	} else if use != keepsDefault {
		s.warn("group %s has no machines: no agent uses the prefix %s of this store.", s.groupName(), s.prefix())
	}
}

// warnIfUnused is warnIfEmpty for the group of a unit, which has no machines. A limit is rightly set before the first
// restart, and a template's group has no history of its own.
func (s *session) warnIfUnused(ctx context.Context, use groupUse) {
	name := s.groupName()
	full := unitname.Full(name)
	if name == full && (use == keepsDefault || restart.TemplateOf(name) == name) {
		return
	}
	const recent = 100
	events, err := s.group.History(ctx, recent)
	if err != nil || slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == slots.Granted }) {
		return
	}
	if name != full {
		s.warn("no restart has used group %s. That of a service has its full name: %s", name, full)
	} else {
		s.warn("no restart has used group %s yet. Check the name of the unit.", name)
	}
}

// warnOfInstances names the slots that count against the limit of a template's group. They are in other groups.
func (s *session) warnOfInstances() {
	ctx, cancel := context.WithTimeout(s.cmd.Context(), emptyTimeout)
	defer cancel()
	holders, _ := s.group.AllHolders(ctx) // without an answer there is no warning
	for _, r := range holders {
		if r.Group != s.groupName() && restart.TemplateOf(r.Group) == s.groupName() {
			s.warn("%s", line.Printable(fmt.Sprintf("%s holds a slot of this template (%s); %s", r.Name(), cmp.Or(r.Failed, r.Reason), r.HowToRelease())))
		}
	}
}

func groupsWithAgents(all *slots.Snapshot) (names []string) {
	for name, g := range all.Groups {
		if len(g.Agents)+len(g.Machines) > 0 {
			names = append(names, line.Printable(name))
		}
	}
	slices.Sort(names)
	return names
}

// unlockCommand returns the command that releases this machine's slot of the group.
func (s *session) unlockCommand() string {
	if s.groupName() == slots.DefaultGroup {
		return "locksmithctl unlock"
	}
	return fmt.Sprintf("locksmithctl -group '%s' unlock", s.groupName())
}
