package slots

import (
	"cmp"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
)

// This file has the [Status] that each agent publishes about its machine; report.go stores it. A trigger is something on the
// machine that asks for a reboot, such as an installed update. A rollout is an operator's order to reboot, update or restart many
// machines.

// Status is what a machine's agent reports. Its key has the agent's lease: a machine
// without a status is absent.
type Status struct {
	ID       string     `json:"id"`
	Group    string     `json:"group"` // set by Report
	Hostname string     `json:"hostname,omitempty"`
	Zone     string     `json:"zone,omitempty"`
	Stage    int        `json:"stage,omitempty"`
	Priority int        `json:"priority,omitempty"`
	Member   string     `json:"member,omitempty"`
	BootID   string     `json:"boot_id,omitempty"`
	State    AgentState `json:"state"`             // of the agent's state machine
	Since    time.Time  `json:"since"`             // when the state was entered
	Wanted   string     `json:"wanted,omitempty"`  // why a reboot is requested, "" if none is
	Blocked  []string   `json:"blocked,omitempty"` // what keeps the machine from rebooting now
	Opens    time.Time  `json:"opens,omitzero"`    // when its next window opens, zero when one is open or none is needed
	Notes    []string   `json:"notes,omitempty"`   // what an operator should know, also while no reboot is requested
	Version  string     `json:"version,omitempty"` // of the agent

	Kernel string `json:"kernel,omitempty"` // its release, as 'uname -r' prints it
	OS     string `json:"os,omitempty"`     // name and release of the operating system
	// Distribution is the ID of os-release(5).
	Distribution string `json:"distribution,omitempty"`
	// Platform is equal on machines that get the same packages.
	Platform string `json:"platform,omitempty"`
	// Protocol is set by Report. It says what others may expect of the agent. That of release e50cfaa0 has 0.
	Protocol int `json:"protocol,omitempty"`
	// Unhealthy says that the machine's checks fail while it has no slot. Later stages wait, and their soak begins again when it ends.
	Unhealthy bool `json:"unhealthy,omitempty"`
	// Severity is above 0 if the checks of an unhealthy or failed machine have been failing for a while, without a break.
	// It is higher if more checks find a service down.
	Severity int `json:"severity,omitempty"`
	// Forgotten is set by Report. It says that nobody waits for the machine although it is unhealthy: see [Group.Forget].
	Forgotten bool `json:"forgotten,omitempty"`
	// CountsUnhealthy is always set by Report, because release e50cfaa0 treats an agent without it as outdated.
	CountsUnhealthy bool `json:"counts_unhealthy,omitempty"`
	// CountsByDefault is always set by Report. It says that the agent counts missing and unhealthy machines as down by default. An
	// agent without it is outdated: see [GroupView.OutdatedAgents].
	CountsByDefault bool `json:"counts_by_default,omitempty"`
	// NextKernel is the kernel that the requested reboot is for, if the agent knows it.
	NextKernel string `json:"next_kernel,omitempty"`
	// PreviousBoot is the boot id before this one, if the agent knows it. By it the list recognizes a machine that has
	// rebooted with another name or group.
	PreviousBoot string `json:"previous_boot,omitempty"`
	// Spent says that the machine has had its reboot for Wanted, so that later stages do not wait for it.
	Spent bool `json:"spent,omitempty"`
	// Undecided says that the agent does not know yet whether a reboot is requested. Later stages wait, and Report takes Wanted
	// from the machine's entry in the list.
	Undecided bool `json:"undecided,omitempty"`
	// Notifies says that the agent has a webhook, and so can tell people about its group.
	Notifies bool `json:"notifies,omitempty"`
	// Reasons is Blocked in a form that programs can read. For agents of earlier releases, [DecodeStatus] derives it from Blocked.
	Reasons reason.List `json:"reasons,omitempty"`
	// OnlyRollouts says that only rollouts request the reboot of Wanted, so that it ends when they are canceled.
	OnlyRollouts bool `json:"only_rollouts,omitempty"`
	// DroppedSettings has warnings about lists in the agent's settings that a later file, a variable or a flag has replaced.
	DroppedSettings []string `json:"dropped_settings,omitempty"`
	// WantedSince is since when the machine's own triggers have been asking for a reboot. Earlier releases report none.
	WantedSince time.Time `json:"wanted_since,omitzero"`
	// Updated is when its last update has ended. For the soak time, it counts like a reboot.
	Updated time.Time `json:"updated,omitzero"`
	// UpToDate is when it last had all its updates or, until then, when its agent was first set to update it. Otherwise it is zero.
	UpToDate time.Time `json:"up_to_date,omitzero"`
	// Updates says when it last had a complete update, and what its last update has left out.
	Updates Updates `json:"updates,omitzero"`
	// Ephemeral says that the machine comes and goes, so that the monitor forgets it as soon as it is missing.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// OnProbation says that an ephemeral machine has rebooted or updated recently. If it vanishes now, that may be the cause.
	OnProbation bool `json:"on_probation,omitempty"`
	// OthersReboot says that another program is set to reboot the machine without a slot. The notes name it.
	OthersReboot bool `json:"others_reboot,omitempty"`
	// Rollouts is what the agent allows rollouts to do. It is nil if the agent does not say.
	Rollouts *Consent `json:"rollouts,omitempty"`
}

// ProtocolRejoins is the first [Status.Protocol] of agents that notice when they have been withdrawn from a rollout.
const ProtocolRejoins = 1

// AgentState is the state of an agent's state machine, as operators see it. docs/reference/agent.md explains each.
type AgentState string

// The states of an agent.
const (
	AgentStarting   AgentState = "starting"
	AgentIdle       AgentState = "idle"
	AgentClosed     AgentState = "closed"
	AgentBlocked    AgentState = "blocked"
	AgentQueued     AgentState = "queued"
	AgentHolding    AgentState = "holding"
	AgentDraining   AgentState = "draining"
	AgentUpdating   AgentState = "updating"
	AgentRebooting  AgentState = "rebooting"
	AgentAsked      AgentState = "asked"
	AgentGone       AgentState = "gone"      // it has gone down for its reboot, and its status has outlasted it
	AgentVerifying  AgentState = "verifying" // the machine is not known to be healthy yet
	AgentFailed     AgentState = "failed"    // the machine was not healthy in time
	AgentGivingUp   AgentState = "giving up"
	AgentBackingOff AgentState = "backing off"
)

// Consent says what rollouts may ask of a machine. Its agent decides by its own settings; this copy is for operators.
type Consent struct {
	Reboot       bool     `json:"reboot,omitempty"`
	Restart      []string `json:"restart,omitempty"`       // full names of units
	Update       string   `json:"update,omitempty"`        // the unit that updates the machine; "": none
	WithoutUsers bool     `json:"without_users,omitempty"` // also if the store has no users
	Obstacle     string   `json:"obstacle,omitempty"`      // why the agent cannot follow any rollout, whatever it allows

	// KnowsUpdates is always set, because release e50cfaa0 starts no update on an agent without it.
	KnowsUpdates bool `json:"knows_updates,omitempty"`

	// UpdateWarnings says where an update of the machine may not do what its operator expects.
	UpdateWarnings reason.List `json:"update_warnings,omitempty"`

	// Schedule has the machine's own windows, blackouts and expected duration. Those without a zone are at UTCOffsetSeconds.
	Schedule         *window.Config `json:"schedule,omitempty"`
	UTCOffsetSeconds int            `json:"utc_offset_seconds,omitempty"`
}

// NeedsReboot reports whether a trigger of the machine asks for a reboot that the machine has not had.
func (s *Status) NeedsReboot() bool { return s.Wanted != "" && !s.Spent && !s.OnlyRollouts }

// asksForReboot reports whether the machine wants a reboot and will ask for a slot by itself. Under Policy.RolloutsOnly it does
// not: it waits until an operator starts a rollout.
func (s *Status) asksForReboot() bool {
	return s.Wanted != "" && !s.Spent && !s.Reasons.Has(reason.AwaitsRollout)
}

func (s *Status) isUnhealthy() bool { return s.Unhealthy || s.State == AgentFailed }

// OutdatedAgents names the group's agents that are too old to run beside current ones: such an agent reboots although other
// machines have crashed or are unhealthy. The view may be nil. It must come from [Scope.Snapshot], because the shortened statuses
// that a grant reads (presence.go) lack CountsByDefault.
func (v *GroupView) OutdatedAgents() (names []string) {
	if v == nil {
		return nil
	}
	for _, a := range v.Agents {
		if !a.CountsByDefault {
			names = append(names, cmp.Or(a.Hostname, a.ID))
		}
	}
	return names
}

// Request returns the machine's part of a request.
func (s *Status) Request() Request {
	return Request{ID: s.ID, Group: s.Group, Hostname: s.Hostname, Zone: s.Zone, Stage: s.Stage, Priority: s.Priority, Member: s.Member}
}

// DecodeStatus reads the status that an agent reported.
func DecodeStatus(kv *mvccpb.KeyValue) (s Status, err error) {
	err = decodeJSON(kv, &s)
	if len(s.Reasons) == 0 {
		s.Reasons = reason.FromSentences(s.Blocked)
	}
	return s, err
}
