package render

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file writes the output of 'locksmithctl members': which machine runs which member of the store.

// Roster writes the members of the store with their claims, in the order of their names.
func Roster(w io.Writer, r *quorum.Roster) {
	printClaim := func(name, role string, c slots.MemberClaim) {
		machine := cmp.Or(c.Hostname, c.Machine, "(external)")
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", Cell(name), Cell(c.MemberID), role, Cell(machine), Cell(string(c.Source)))
	}
	fmt.Fprintln(w, "MEMBER\tID\tROLE\tMACHINE\tSOURCE")
	byName := func(a, b quorum.Member) int { return cmp.Compare(a.Name, b.Name) }
	for _, m := range slices.SortedStableFunc(slices.Values(r.Members), byName) {
		role := "voter"
		if m.IsLearner {
			role = "learner"
		}
		if len(m.Claims) == 0 {
			fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\n", Cell(m.Name), m.ID, role)
		}
		for _, c := range m.Claims {
			printClaim(m.Name, role, c)
		}
	}
	for _, c := range r.Stale {
		printClaim(c.Member, "gone", c)
	}

	isDeclared := func(c slots.MemberClaim) bool { return c.Source == slots.ClaimOperator && c.Machine != "" }
	if !r.IsOfProxy() && slices.ContainsFunc(r.Stale, isDeclared) {
		fmt.Fprintln(w, "The claim of a member that is gone protects no machine. Claim its successor, and see 'locksmithctl help members forget'.")
	}
	if r.Required {
		fmt.Fprintln(w, "Claims are required.")
	}
	fmt.Fprint(w, UnclaimedWarning(r))
}

// UnclaimedWarning returns lines about the voters without a claim, or "".
func UnclaimedWarning(r *quorum.Roster) string {
	if r.IsOfProxy() {
		return "Warning: this endpoint is a proxy that hides the members, so all claims look gone. Give --endpoint with a member's URL.\n"
	}
	names := r.Unclaimed()
	if len(names) == 0 {
		return ""
	}
	effect := "a reboot can cost the quorum"
	if r.Required {
		effect = "machines that run no known member wait"
	}
	return fmt.Sprintf("Warning: no machine claims %s, so %s.\nFor each, set machine.store_member on its machine, or run "+
		"'locksmithctl members claim' or 'locksmithctl members external'.\n", Few(names), effect)
}
