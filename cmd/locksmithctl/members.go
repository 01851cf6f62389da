package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/quorum"
	"github.com/coordd/coordd/locksmith/slots"
)

func newMembersCommand(s *session) *cobra.Command {
	cmd := s.rosterCommand(&cobra.Command{
		Use:   "members",
		Short: "Show or declare which machines run the members of the store",
		Long: `members lists the members of the store, and the machines that claim to run them. Only one such machine
gets a slot at a time. Agents claim the members that they find on their machines; declare the others
with the subcommands. Claims apply to all groups.`,
		Example: `  locksmithctl members`,
		Args:    cobra.NoArgs,
	}, "listing members", func(_ context.Context, r *quorum.Roster, _ []string) error {
		return s.show(r, func(w io.Writer) { printRoster(w, r) })
	})
	cmd.AddCommand(newClaimCommand(s), newExternalCommand(s), newForgetClaimsCommand(s), newRequireCommand(s))
	return cmd
}

func newClaimCommand(s *session) *cobra.Command {
	return s.rosterCommand(&cobra.Command{
		Use:   "claim MEMBER ID",
		Short: "Declare that a machine runs a member",
		Long: `claim declares that the machine with this id runs a member, given by its name or id. Use the id with
which the machine takes its slots, not its host name. For a FleetLock client, 'history' shows it.`,
		Example: `  locksmithctl members claim etcd-1 c988d2509fdf4cdcbed39037c56406fb`,
		Args:    cobra.ExactArgs(2),
	}, "claiming", func(ctx context.Context, r *quorum.Roster, args []string) error {
		claims, err := r.Claim(ctx, args[0], args[1])
		what := fmt.Sprintf("member %s for the machine with the id %s.\n", dash(args[0]), dash(args[1]))
		return s.did(err, claims, "Would claim "+what, "Claimed "+what)
	})
}

func newExternalCommand(s *session) *cobra.Command {
	return s.rosterCommand(&cobra.Command{
		Use:   "external MEMBER...",
		Short: "Declare that members run outside this fleet",
		Long: `external declares that no machine that takes slots here runs these members. Then no machine waits
because it might run one of them.`,
		Example: `  locksmithctl members external etcd-1 etcd-2 etcd-3`,
		Args:    cobra.MinimumNArgs(1),
	}, "declaring", func(ctx context.Context, r *quorum.Roster, args []string) error {
		claims, err := r.DeclareExternal(ctx, args)
		what := few(args) + " external.\n"
		return s.did(err, claims, "Would declare "+what, "Declared "+what)
	})
}

func newForgetClaimsCommand(s *session) *cobra.Command {
	return s.rosterCommand(&cobra.Command{
		Use:   "forget MEMBER",
		Short: "Remove the claims of a member",
		Long: `forget removes all claims of a member, and the declaration that it is external. An agent that finds the
member on its machine claims it again within a minute.`,
		Example: `  locksmithctl members forget etcd-1`,
		Args:    cobra.ExactArgs(1),
	}, "forgetting", func(ctx context.Context, r *quorum.Roster, args []string) error {
		claims, err := r.Forget(ctx, args[0])
		what := "the claims of member " + dash(args[0]) + ".\n"
		return s.did(err, claims, "Would forget "+what, "Forgot "+what)
	})
}

func newRequireCommand(s *session) *cobra.Command {
	var off bool
	cmd := s.rosterCommand(&cobra.Command{
		Use:   "require",
		Short: "Make machines wait while a voter has no claim",
		Long: `require makes every machine that might run a voter wait while that voter has no claim. By default
such machines wait only while the store has no voter to spare.`,
		Example: `  locksmithctl members require
  locksmithctl members require --off`,
		Args: cobra.NoArgs,
	}, "setting the policy", func(ctx context.Context, r *quorum.Roster, _ []string) error {
		r.Required = !off
		what := "required.\n"
		if off {
			what = "optional.\n"
		}
		what += unclaimedWarning(r)
		return s.did(s.group.Fleet.RequireMemberClaims(ctx, r.Required), r, "Claims would be "+what, "Claims are "+what)
	})
	cmd.Flags().BoolVar(&off, "off", false, "make claims optional again")
	return cmd
}

// rosterCommand is like command, but does not warn of an empty group: claims belong to none.
func (s *session) rosterCommand(cmd *cobra.Command, doing string, f func(context.Context, *quorum.Roster, []string) error) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		run := func(ctx context.Context) error {
			r, err := quorum.ReadRoster(ctx, s.store, s.group.Fleet)
			if err != nil {
				return err
			}
			return f(ctx, r, args)
		}
		return s.connected(cmd, doing, func() error { return s.within(run) })
	}
	return cmd
}

func printRoster(w io.Writer, r *quorum.Roster) {
	printClaim := func(name, role string, c slots.MemberClaim) {
		machine := cmp.Or(c.Hostname, c.Machine, "(external)")
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", dash(name), dash(c.MemberID), role, dash(machine), dash(string(c.Source)))
	}
	fmt.Fprintln(w, "MEMBER\tID\tROLE\tMACHINE\tSOURCE")
	for _, m := range r.Members {
		role := "voter"
		if m.IsLearner {
			role = "learner"
		}
		if len(m.Claims) == 0 {
			fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\n", dash(m.Name), m.ID, role)
		}
		for _, c := range m.Claims {
			printClaim(m.Name, role, c)
		}
	}
	for _, c := range r.Stale {
		printClaim(c.Member, "gone", c)
	}
	if r.Required {
		fmt.Fprintln(w, "Claims are required.")
	}
	fmt.Fprint(w, unclaimedWarning(r))
}

func unclaimedWarning(r *quorum.Roster) string {
	names := r.Unclaimed()
	if len(names) == 0 {
		return ""
	}
	effect := "a reboot can cost the quorum"
	if r.Required {
		effect = "machines wait"
	}
	return fmt.Sprintf("Warning: no machine claims %s, so %s.\nFor each, set machine.store_member on its machine, or run "+
		"'locksmithctl members claim' or 'locksmithctl members external'.\n", few(names), effect)
}
