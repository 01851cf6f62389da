package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/help"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/restart"
)

// A command may name a machine of another group than its own. If it only reads, it follows the machine. If it changes
// something, it stays in its group, and prints the command line for the machine's group. For lock and unlock, see lockgroup.go.

// namedHosts returns the machines that the command looks for in its group.
func (s *session) namedHosts() []string {
	if restart.IsGroup(s.groupName()) { // machines of all groups take its slots
		return nil
	}
	switch strings.TrimPrefix(s.cmd.CommandPath(), s.cmd.Root().Name()+" ") {
	case "explain", "lock", "unlock", "forget", "hold", "unhold", "rollout start":
		return s.cmd.Flags().Args()
	case "rollout retry", "rollout skip":
		if s.rolloutGroup() != "" && !s.cmd.Flags().Changed("id") { // otherwise they look in all groups
			return s.cmd.Flags().Args()
		}
	}
	return nil
}

// locateHosts returns the location of each of namedHosts. It only leads to advice, so it returns nil without an answer.
func (s *session) locateHosts() (found []plan.Location) {
	if len(s.namedHosts()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.cmd.Context(), min(warningTimeout, s.client.Timeout))
	defer cancel()
	snapshot, err := s.group.Snapshot(ctx)
	if err != nil {
		return nil
	}
	for _, host := range s.namedHosts() {
		found = append(found, plan.Locate(snapshot, host, time.Now()))
	}
	return found
}

// groupsFor returns the groups in which the command would find a machine.
func (s *session) groupsFor(at plan.Location) []string {
	switch {
	case len(at.Homes) > 1 && slices.Contains(at.Homes, s.groupName()): // the other machines only share its name
		return at.Homes
	case s.cmd.Name() == "unlock" && len(at.Slots) > 0:
		return at.Slots
	case s.cmd.Name() == "unhold" && len(at.Holds) > 0:
		return at.Holds
	case len(at.Homes) > 0:
		return at.Homes
	case len(at.Slots) > 0: // a FleetLock client has no agent
		return at.Slots
	}
	return at.Holds
}

// adviseOnGroup says where the named machines are, and how to repeat the command there. It returns "" if none of them is
// in another group. found is from locateHosts.
func (s *session) adviseOnGroup(found []plan.Location) string {
	const maxShown = 10
	var elsewhere []string
	hostsIn := map[string]int{}
	for i, at := range found {
		groups := s.groupsFor(at)
		for _, group := range groups {
			hostsIn[group]++
		}
		if len(groups) > 0 && !slices.Contains(groups, s.groupName()) {
			elsewhere = append(elsewhere, s.namedHosts()[i]+" is in group "+line.Few(groups, " and ", maxShown))
		}
	}
	if len(elsewhere) == 0 {
		return ""
	}
	var commands []string
	for _, group := range slices.Sorted(maps.Keys(hostsIn)) {
		if hostsIn[group] == len(found) && len(commands) < maxShown {
			commands = append(commands, s.commandFor(group))
		}
	}
	where := line.Printable(fmt.Sprintf("The command is for group %s, but %s.", s.groupName(), line.Few(elsewhere, ", ", maxShown)))
	if len(commands) == 0 {
		return where + " Run it once for each group, with --group."
	}
	return where + " Run: " + strings.Join(commands, "\nOr: ")
}

// inOtherGroup returns the failure of a command with the advice of adviseOnGroup, or nil if there is no such advice.
func (s *session) inOtherGroup(doing string, err error) *failure {
	hint := s.adviseOnGroup(s.locateHosts())
	if hint == "" {
		return nil
	}
	failed, _ := errors.AsType[*failure](s.explain(doing, err))
	failed.hint = hint
	return failed
}

func (s *session) adviseOnListing() string {
	return "To list the machines and their slots, run: " + s.otherCommand("plan") + " --all"
}

// warnOfStranger warns that lock, or hold with --force, has accepted a name that no agent of the group has. undo is the
// opposite command. Scripts may use any name in a group of their choice, so they get only the evident mistakes.
func (s *session) warnOfStranger(undo string) {
	hosts := s.namedHosts()
	if len(hosts) == 0 {
		return
	}
	isMistake := help.AsksForList(hosts[0])
	isPerson := logging.IsTerminal(s.cmd.ErrOrStderr())
	if s.groupFlag != "" && !isMistake && !isPerson {
		return
	}
	found := s.locateHosts()
	if len(found) == 0 || slices.Contains(found[0].Homes, s.groupName()) {
		return
	}
	hint := s.adviseOnGroup(found)
	switch {
	case hint != "":
	case isMistake, isPerson:
		hint = s.adviseOnListing()
	default:
		return
	}
	s.warn("%q is taken for the id of a machine, although no agent of group %s has that name.\n%s", hosts[0], s.groupName(), hint)
	if !s.dryRun {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "To undo this %s, run: %s\n", s.cmd.Name(), s.otherCommand(undo, hosts[0]))
	}
}

func (s *session) searchesAllGroups() bool { return s.cmd.Name() == "explain" && s.groupFlag == "" }
