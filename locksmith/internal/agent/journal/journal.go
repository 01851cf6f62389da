// Package journal is what an agent remembers on disk about its machine, through restarts and boots.
package journal

import (
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/slots"
)

// Files in the state directory.
const (
	lastRebootFile = "last-reboot" // a LastReboot
	claimFile      = "slot"        // see slots.Request.Claim
	machineFile    = "machine"     // a State
	RebootsFile    = "reboots"     // the number of reboots in a row
)

// Journal has the files of the state directory. Without a directory, it lasts as long as the agent.
type Journal struct {
	*setup.Setup
	State

	IsFirst bool   // no earlier agent has run in this boot
	Claim   string // of the last slot that the agent requested, see slots.Request; "": none

	RebootList RebootList // change it with [Journal.SetRebootList]

	isLoaded   bool         // State is that of the disk
	isCounted  bool         // the coming reboot is among those in a row
	daemons    daemons.List // that must run after the last update
	hasDaemons bool         // their file has them
}

// State is what an agent knows about its machine from earlier agents. Call [Journal.Save] after a change.
type State struct {
	Boots   []string `json:"boots"`             // the last boot ids, in order
	Claims  []string `json:"claims,omitempty"`  // of the last slots, in order
	Drained string   `json:"drained,omitempty"` // the boot in which the programs before a reboot ran; "": those after it have run since
	Outage  Outage   `json:"outage,omitzero"`

	Placeholder string        `json:"placeholder,omitempty"` // the boot in which logind got one, until the agent removes it
	Cancelled   Cancellation  `json:"cancelled,omitzero"`    // the last one
	Failed      string        `json:"failed,omitempty"`      // the last boot whose return has failed
	Upgrade     Upgrade       `json:"upgrade,omitzero"`      // from the request for a reboot until the machine is back and healthy
	Unhealthy   reason.Reason `json:"unhealthy,omitzero"`    // why a canary holds back later stages
	GapEnd      time.Time     `json:"gap_end,omitzero"`      // when the store was last away, full or restored

	JobWait handover.JobWait `json:"job_wait,omitzero"` // of the current request

	Answer Answer `json:"answer,omitzero"` // of the sentinel command

	Need    Need      `json:"need,omitzero"`
	Update  Update    `json:"update,omitzero"`  // from its start until the machine has passed its checks
	Updated time.Time `json:"updated,omitzero"` // when the last one ended
	// UpToDate is when the machine last had all its updates: see [Journal.UpToDateAt].
	UpToDate time.Time `json:"up_to_date,omitzero"`
	// LastUpdate is the last one whose machine has passed its checks.
	LastUpdate Update `json:"last_update,omitzero"`
	// TakenOver has the elected services that the canary need not move to itself again after its last update.
	TakenOver []string `json:"taken_over,omitempty"`
	// TriedPackages is a digest of the packages with which all its elected services have last run on a canary.
	TriedPackages string `json:"tried_packages,omitempty"`
	// RecordID names the versions that the package manager has last recorded for an update.
	RecordID string `json:"record_id,omitempty"`
}

// Outage lasts from the first hook of a drain until the machine's slot ends.
type Outage struct {
	BootID string        `json:"boot_id"`         // in which it began
	Undone time.Time     `json:"undone,omitzero"` // when the agent first gave up the reboot
	Why    reason.Reason `json:"why,omitzero"`    // it last gave up
}

// Cancellation is a shutdown -c. It is persisted, because an upgrade of the package restarts the agent.
type Cancellation struct {
	BootID string    `json:"boot_id"`
	At     time.Time `json:"at"`
}

const (
	maxPersisted = 100 // boots and claims; a restored store can be that many reboots old
	// UnknownBoot is an earlier boot in which a program without persisted state drained the machine.
	UnknownBoot = "unknown"
)

func (m *State) save(dir statedir.Dir) error {
	lastOf := func(all []string) []string { return all[max(0, len(all)-maxPersisted):] }
	m.Boots, m.Claims = lastOf(m.Boots), lastOf(m.Claims)
	b, _ := json.Marshal(m) // strings can always be encoded
	return dir.Write(machineFile, string(b)+"\n")
}

// BootBefore returns the boot id before a given one, or "".
func (m *State) BootBefore(bootID string) string {
	if i := slices.Index(m.Boots, bootID); i > 0 {
		return m.Boots[i-1]
	}
	return ""
}

// Save saves durably what a crash must not undo. After an error the agent continues:
// then the next agent only knows what the store says.
func (j *Journal) Save() {
	j.Warn("cannot save the state of this machine", j.save(j.StateDir))
}

// Load reads the persisted state. If that is damaged, the machine may be drained.
func (j *Journal) Load() {
	if _, err := j.StateDir.ReadJSON(machineFile, &j.State); err != nil {
		j.Warn("cannot read the state of this machine", err)
		j.State = State{Drained: UnknownBoot}
	}
	j.isLoaded = true
	j.loadDaemons()
	j.loadRebootList()
	if !slices.Contains(j.Boots, j.BootID) {
		j.IsFirst = true
		j.JobWait = handover.JobWait{}
		j.Boots = append(j.Boots, j.BootID)
		j.Save()
	}
}

// SetJobWait saves how long the current request has waited for jobs.
func (j *Journal) SetJobWait(w handover.JobWait) {
	if w != j.JobWait {
		j.JobWait = w
		j.Save()
	}
}

// gapPrecision limits how often a gap that lasts is saved.
const gapPrecision = 10 * time.Second

// SyncGap carries the last gap of the store from one agent, or one connection, to the next.
func (j *Journal) SyncGap() {
	if j.Group == nil {
		return
	}
	tracker := j.Group.Continuity()
	if j.GapEnd.After(time.Now()) { // the clock was set back
		j.GapEnd = time.Time{}
	}
	tracker.Inherit(j.GapEnd)
	if end := tracker.GapEnd(); end.Sub(j.GapEnd) > gapPrecision {
		j.GapEnd = end
		j.Save()
	}
}

// Boots returns the last boot ids of the machine from the state directory of its agent, or nil.
func Boots(dir statedir.Dir) []string {
	var m State
	_, _ = dir.ReadJSON(machineFile, &m) // a damaged one has no boot ids
	return m.Boots
}

// RememberBoot saves a boot id in the state directory, unless an agent has done so. After the next boot, the agent
// recognizes a slot by it, whatever the machine is called then.
func RememberBoot(dir statedir.Dir, bootID string) error {
	var m State
	if _, err := dir.ReadJSON(machineFile, &m); err != nil || slices.Contains(m.Boots, bootID) {
		return err
	}
	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	m.Boots = append(m.Boots, bootID)
	return m.save(dir)
}

// IsDrained reports whether programs before a reboot may have run, and those after it have
// not. Then those must run, whatever happens to the slot.
func (j *Journal) IsDrained() bool { return j.Drained != "" }

// SetDrained records the boot in which the machine was drained, or with "" that it works again.
func (j *Journal) SetDrained(boot string) {
	if j.Drained != boot {
		j.Drained = boot
		j.Save()
	}
}

// HasLostState reports whether the machine went down with this slot and came back with an empty state directory, like one
// that boots over the network or an ephemeral container.
func (j *Journal) HasLostState(r *slots.Record) bool {
	return j.StateDir != "" && j.IsFirst && len(j.Boots) == 1 && r.Phase == slots.Rebooting
}

// SetOutage saves that the machine may be out of service, or with the zero value that it has no slot for that anymore.
func (j *Journal) SetOutage(o Outage) {
	if j.Outage != o {
		j.Outage = o
		j.Save()
	}
}

// SetUnhealthy saves why a canary is not healthy, or with the zero value that it is.
func (j *Journal) SetUnhealthy(why reason.Reason) {
	if j.Unhealthy != why {
		j.Unhealthy = why
		j.Save()
	}
}

// IsUnhealthy reports whether the machine holds back later stages.
func (j *Journal) IsUnhealthy() bool { return j.Unhealthy.Code != "" }
