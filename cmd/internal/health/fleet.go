package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

func judgeMachines(f *facts, found *findings) (State, string) {
	if f.fleet.err != nil {
		return unknown(f.fleet.err)
	}
	fleet := f.fleet.value
	addFindings(f, Machines, found)
	addFormerMembers(f, found)
	if fleet.Machines == 0 {
		return Unused, "no reboot agents" + uncertainClaims(f)
	}
	summary := list(count(fleet.Machines, "machine")+" in "+count(fleet.Groups, "group"),
		some(fleet.Down, "down for up to "+human.Age(f.now.Sub(fleet.DownSince))), some(fleet.Waiting, "waiting for a turn"), some(fleet.Absent, "not responding"))
	return OK, summary + fullLimits(fleet.Full) + uncertainClaims(f)
}

// fullLimits continues the summary of the machines with the limits that let no further machine go down.
func fullLimits(limits []slots.Limit) string {
	if len(limits) == 0 {
		return ""
	}
	var texts []string
	for _, limit := range limits {
		texts = append(texts, limit.String())
	}
	return "; " + few(texts)
}

func judgeRollouts(f *facts, found *findings) (State, string) {
	if f.fleet.err != nil {
		return unknown(f.fleet.err)
	}
	fleet := f.fleet.value
	addFindings(f, Rollouts, found)
	if len(fleet.Rollouts) == 0 {
		return Unused, "no rollout in progress"
	}
	if len(fleet.Rollouts) == 1 {
		r := fleet.Rollouts[0]
		return OK, fmt.Sprintf("%s (%s): %s", r.ID, r.State, r.Progress)
	}
	inState := map[string]int{}
	for _, r := range fleet.Rollouts {
		inState[r.State]++
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(inState)) {
		parts = append(parts, some(inState[state], state))
	}
	return OK, count(len(fleet.Rollouts), "rollout") + ": " + list(parts...)
}

// addFindings adds the findings of locksmith that belong to an area.
func addFindings(f *facts, area Area, found *findings) {
	for _, finding := range f.fleet.value.Problems {
		kind := fleetKindOf(finding.Code)
		if kind.Area != area || kind.Code == report.ClaimWithoutAgent && !claimMatters(f, found, finding.Member) {
			continue
		}

		p := Problem{
			Code: kind.Code, Subject: finding.Subject, Group: finding.Group, root: finding.Root,
			Summary: kind.summary(finding), Cause: cmp.Or(finding.Why, "its agent gives no reason"),
		}
		for _, advice := range finding.Advice {
			p.Commands = append(p.Commands, commented(advice.Command, advice.When))
		}
		if finding.Member != "" {
			found.shareRoot(finding.Member, finding.Root)
		}
		found.add(p)
	}
}

// shareRoot gives a member that is down the root of its machine, whose agent does not respond either.
func (f *findings) shareRoot(member, root string) {
	for i, p := range f.problems {
		if p.Code == MemberDown && p.Subject == member {
			f.problems[i].root = root
		}
	}
}

// summary returns the headline with the names of a finding.
func (k fleetKind) summary(f report.Problem) string {
	group := "any group"
	if f.Group != "" {
		group = "group " + f.Group
	}
	return strings.NewReplacer("{subject}", f.Subject, "{group}", group).Replace(k.headline)
}
