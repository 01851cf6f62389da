package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/slots"
)

var membersCommand = command{
	Use:   "members",
	Short: "Show or declare which machines run the members of the store",
	Long: `members lists the members of the store, and the machines that claim to run them. Only one such machine
gets a slot at a time. Agents claim the members that they find on their machines; declare the others
with the subcommands. Claims apply to all groups.`,
	Example: `  locksmithctl members`,
	Sub:     []command{claimCommand, externalCommand, forgetClaimsCommand, withFlags(requireCommand)},
	Doing:   "listing members",
	Call:    request.call, // claims belong to no group, so an empty one deserves no warning
	Args:    cobra.NoArgs,
	Ask: func(r request) (result, error) {
		roster, err := r.actions().Roster(r.Ctx, r.store)
		if err != nil {
			return result{}, err
		}

		r.warnOfClaims(roster.PresentClaims())
		return result{JSON: roster, Text: func(w io.Writer) { render.Roster(w, roster) }}, nil
	},
}

var claimCommand = command{
	Use:   "claim MEMBER[/OLD] ID",
	Short: "Declare that a machine runs a member",
	Long: `claim declares that the machine with this id runs a member, given by its name or id. Use the id with
which the machine takes its slots, not its host name. 'locksmithd check' shows it on the machine, and
'history' shows that of a FleetLock client. A claim for the id in /etc/machine-id also covers the id that
Zincati derives from it. claim and 'members' warn of an id that the store does not know, or whose agent
does not respond.

With MEMBER/OLD, the new claim replaces those for the machine with the id OLD, as after a reinstall.
The member keeps its other claims, and is never without one.`,
	Example: `  locksmithctl members claim etcd-1 c988d2509fdf4cdcbed39037c56406fb
  locksmithctl members claim etcd-1/c988d2509fdf4cdcbed39037c56406fb 5d0f7b1c2e3a4b6c8d9e0f1a2b3c4d5e`,
	Doing: "claiming",
	Args:  cobra.ExactArgs(2),
	Ask: func(r request) (result, error) {
		member, id := r.Args[0], r.Args[1]
		roster, err := r.actions().Roster(r.Ctx, r.store)
		if err != nil {
			return result{}, err
		}
		claims, err := roster.Claim(r.Ctx, member, id)
		if err != nil {
			return result{}, err
		}

		r.warnOfClaims(claims)
		what := fmt.Sprintf("member %s for the machine with the id %s.", render.Cell(claims[0].Member), render.Cell(id))
		return r.did(claims, "Would claim", "Claimed", what), nil
	},
}

var externalCommand = command{
	Use:   "external MEMBER...",
	Short: "Declare that members run outside this fleet",
	Long: `external declares that no machine that takes slots here runs these members. Then no machine waits
because it might run one of them.`,
	Example: `  locksmithctl members external etcd-1 etcd-2 etcd-3`,
	Doing:   "declaring",
	Args:    cobra.MinimumNArgs(1),
	Ask: func(r request) (result, error) {
		roster, err := r.actions().Roster(r.Ctx, r.store)
		if err != nil {
			return result{}, err
		}
		claims, err := roster.DeclareExternal(r.Ctx, r.Args)
		if err != nil {
			return result{}, err
		}
		return r.did(claims, "Would declare", "Declared", render.Few(r.Args)+" external."), nil
	},
}

var forgetClaimsCommand = command{
	Use:   "forget MEMBER[/ID]",
	Short: "Remove the claims of a member",
	Long: `forget removes all claims of a member, and the declaration that it is external. An agent that finds the
member on its machine claims it again within a minute. Without a claim, that machine may reboot without a
check of the quorum, so correct a wrong claim with 'members claim MEMBER/OLD ID' instead.

With MEMBER/ID, forget removes only a claim that 'members' shows as gone, for the machine with this id.
Use that when you have claimed the member's successor for the machine.`,
	Example: `  locksmithctl members forget etcd-1`,
	Doing:   "forgetting",
	Group:   namesGroup,
	Args:    cobra.ExactArgs(1),
	Ask: func(r request) (result, error) {
		member := r.Args[0]
		roster, err := r.actions().Roster(r.Ctx, r.store)
		if err != nil {
			return result{}, err
		}
		claims, err := roster.Forget(r.Ctx, member)
		if err != nil {
			return result{}, err
		}

		what := "the claims of member " + render.Cell(member) + "."
		if first := claims[0]; member != first.Member && member != first.MemberID { // the argument was MEMBER/ID
			what = "the claim of the former member " + render.Cell(first.Member) + " for " + render.Cell(first.Machine) + "."
		}
		return r.did(claims, "Would forget", "Forgot", what), nil
	},
}

func requireCommand(f *pflag.FlagSet) command {
	var off bool
	f.BoolVar(&off, "off", false, "make claims optional again")
	return command{
		Use:   "require",
		Short: "Make machines wait while a voter has no claim",
		Long: `require makes every machine that might run a voter wait while that voter has no claim. By default
such machines wait only while the store has no voter to spare.`,
		Example: `  locksmithctl members require
  locksmithctl members require --off`,
		Doing: "setting the policy",
		Needs: needsOperator,
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			roster, err := r.actions().Roster(r.Ctx, r.store)
			if err != nil {
				return result{}, err
			}
			roster.Required = !off
			if err := r.group.Fleet.RequireMemberClaims(r.Ctx, roster.Required); err != nil {
				return result{}, err
			}

			r.warnOfClaims(roster.PresentClaims())
			verb, state := "are", "required"
			if r.dryRun {
				verb = "would be"
			}
			if off {
				state = "optional"
			}
			return say(roster, "Claims %s %s.\n%s", verb, state, render.UnclaimedWarning(roster)), nil
		},
	}
}

func (r request) warnOfClaims(claims []slots.MemberClaim) {
	for _, warning := range r.actions().ClaimWarnings(r.Ctx, claims) {
		r.warn("%s", warning)
	}
}
