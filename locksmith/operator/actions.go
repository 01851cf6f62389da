// Package operator has the actions by which a person changes a fleet. locksmithctl and the console both call [Actions], so both
// get the same result with the same warnings. In JSON, a result is the output of the command and the answer of the route.
//
// The packages below this one show the fleet:
//
//	plan     what each machine does next, and which machine has a name
//	report   how far a rollout is, what is wrong with a machine, and who goes down in spite of a change
//	render   plans and reports as text
//	notify   problems as messages to a webhook
//	webapi   plans, reports and actions as routes
//
// The actions use these terms:
//
//   - A slot is the permission to go down for a reboot, an update or the restart of a unit. Its holder keeps it until it is healthy
//     again, or until an operator unlocks it.
//   - A rollout asks a fixed list of machines to reboot, to update (Update is set) or to restart a systemd unit (Unit is set).
//   - Machines go in stages. The machines of earlier stages are the canaries, and the soak is how long later stages wait after them.
//   - A pause stops a group, the cluster or a rollout. A hold keeps one machine up for some time.
//   - To forget a missing or unhealthy machine makes the others stop waiting for it.
package operator

import (
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// Actions changes a fleet in the name of one person. For a dry run, the caller must put both Reports and Group into their dry-run
// mode.
type Actions struct {
	Reports *report.Reader
	Group   *slots.Group // the actions on rollouts do not use it
	By      string       // who acts, for the history
	Seen    Seen         // the state on which that person based the action

	IsGroupNamed bool // that person has chosen Group, and not left it to a default
}

// Remarks accompany the result of an action. An action does not fail if the store withholds the facts for a remark.
type Remarks struct {
	Notes    []string `json:"notes,omitempty"`    // whole sentences about what follows from the action
	Warnings []string `json:"warnings,omitempty"` // where the action may not do what its operator expects
}

// scope returns the group or, with cluster, all groups.
func (a *Actions) scope(cluster bool) *slots.Scope {
	if cluster {
		return a.Group.Fleet
	}
	return &a.Group.Scope
}
