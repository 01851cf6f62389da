// Package journal is what an agent remembers on disk about its machine.
//
// An agent can stop at any step: the machine reboots or crashes, or an update replaces the agent. The next agent must know whether
// the machine is drained, whether an update runs, and which daemons must come back. The store cannot tell it all that, because it
// may be unreachable or restored from a backup, and some machines reboot without one.
//
// The journal is a few small files in the state directory. Each is replaced atomically, and agents of other releases read them too.
// Most writes only log an error, because a full disk must not keep a machine drained. A write returns its error if the step that
// follows would be unsafe without it.
//
// # Terms
//
//   - A machine is drained from the first hook before a reboot or an update until the hooks after it have run.
//   - A claim is a random ID that the agent puts into its request for a slot. It tells this machine's slot from that of a clone.
//   - A gap is a time in which the store was unreachable, full or restored, so that machines could not report.
//   - The placeholder is a scheduled shutdown that lets shutdown -c cancel a reboot: see package shutdown.
//   - Package updater defines the terms of updates, and package trigger those of requests.
package journal

import (
	"encoding/json"
	"errors"
	"io/fs"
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
	Claim   string // the claim of the last slot that the agent requested, see slots.Request; "": none

	RebootList RebootList // change it with [Journal.SetRebootList]

	isLoaded   bool         // State was read from the disk
	isCounted  bool         // the coming reboot is counted in RebootsFile
	daemons    daemons.List // the daemons that must run after the last update
	hasDaemons bool         // that list is on the disk too
}

// State is what an agent knows about its machine from earlier agents. Call [Journal.Save] after a change.
type State struct {
	Boots   []string `json:"boots"`             // the last boot ids, in order
	Claims  []string `json:"claims,omitempty"`  // of the last slots, in order
	Drained string   `json:"drained,omitempty"` // the boot in which the machine was drained; "" if it is not drained
	Outage  Outage   `json:"outage,omitzero"`

	Placeholder string        `json:"placeholder,omitempty"` // the boot in which the agent scheduled one, until it removes it
	Cancelled   Cancellation  `json:"cancelled,omitzero"`    // the last shutdown -c
	Failed      string        `json:"failed,omitempty"`      // the last boot after which the machine was not healthy in time
	Upgrade     Upgrade       `json:"upgrade,omitzero"`      // from the request for a reboot until the machine is back and healthy
	Unhealthy   reason.Reason `json:"unhealthy,omitzero"`    // why a canary holds back later stages
	GapEnd      time.Time     `json:"gap_end,omitzero"`      // when the last gap ended

	Probation Probation `json:"probation,omitzero"` // of an ephemeral machine

	JobWait handover.JobWait `json:"job_wait,omitzero"` // how long the current request has waited for running jobs

	Answer Answer `json:"answer,omitzero"` // what the sentinel command, a trigger, has last said

	Need    Need      `json:"need,omitzero"`    // since when the triggers ask for a reboot
	Update  Update    `json:"update,omitzero"`  // from its start until the machine has passed its checks
	Updated time.Time `json:"updated,omitzero"` // when the last update ended
	// UpToDate is when the machine last had all its updates: see [Journal.UpToDateAt].
	UpToDate time.Time `json:"up_to_date,omitzero"`
	// LastComplete is the last complete update. Unlike UpToDate, it never has a time at which no update has ended.
	LastComplete slots.Occurrence `json:"last_complete,omitzero"`
	// LastUpdate is the last update after which the machine has passed its checks.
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
	Why    reason.Reason `json:"why,omitzero"`    // why it last gave up
}

// Probation lasts from the drain until the machine has been back in service for a while.
type Probation struct {
	IsOn   bool      `json:"is_on"`
	Back   time.Time `json:"back,omitzero"`     // when the machine was back in service; zero until then
	BootID string    `json:"boot_id,omitempty"` // in which it was
}

// Cancellation is a shutdown -c. It is persisted, because an upgrade of the package restarts the agent.
type Cancellation struct {
	BootID string    `json:"boot_id"`
	At     time.Time `json:"at"`
}

const (
	maxPersisted = 100 // boots and claims; a restored store can be that many reboots old
	// UnknownBoot is the value of State.Drained for a machine that may be drained, although no journal says in which boot.
	UnknownBoot = "unknown"
)

func (m *State) save(dir statedir.Dir) error {
	lastOf := func(all []string) []string { return all[max(0, len(all)-maxPersisted):] }
	m.Boots, m.Claims = lastOf(m.Boots), lastOf(m.Claims)
	return writeJSON(dir, machineFile, m)
}

// writeJSON replaces a file in the state directory.
func writeJSON(dir statedir.Dir, name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return dir.Write(name, string(text)+"\n")
}

// remove deletes a file in the state directory, which need not exist. It logs an error with the warning.
func (j *Journal) remove(name, warning string) {
	if err := os.Remove(j.StateDir.Path(name)); !errors.Is(err, fs.ErrNotExist) {
		j.Warn(warning, err)
	}
}

// set changes a field of the state, and saves the state. An unchanged value costs no write, so callers may set it at each step.
func set[T comparable](j *Journal, field *T, value T) {
	if *field != value {
		*field = value
		j.Save()
	}
}

// BootBefore returns the boot id before a given one, or "".
func (m *State) BootBefore(bootID string) string {
	if i := slices.Index(m.Boots, bootID); i > 0 {
		return m.Boots[i-1]
	}
	return ""
}

// Save writes the state to the disk. It only logs an error: the next agent then knows only what the store says.
func (j *Journal) Save() {
	j.Warn("cannot save the state of this machine", j.save(j.StateDir))
}

// Load reads the journal at the start of the agent. If the state is damaged, Load assumes that the machine is drained.
func (j *Journal) Load() {
	if _, err := j.StateDir.ReadJSON(machineFile, &j.State); err != nil {
		j.Warn("cannot read the state of this machine", err)
		j.State = State{Drained: UnknownBoot, LastComplete: slots.Occurrence{Known: slots.NotKnown}}
	}
	if j.LastComplete.Known == "" {
		j.LastComplete = j.inferLastComplete()
	}

	j.isLoaded = true
	j.loadDaemons()
	j.loadRebootList()

	// The first agent of a boot records it. The jobs that the last boot waited for are gone.
	if !slices.Contains(j.Boots, j.BootID) {
		j.IsFirst = true
		j.JobWait = handover.JobWait{}
		j.Boots = append(j.Boots, j.BootID)
		j.Save()
	}
}

// SetJobWait saves how long the current request has waited for jobs.
func (j *Journal) SetJobWait(w handover.JobWait) { set(j, &j.JobWait, w) }

// gapPrecision limits how often a gap that lasts is saved.
const gapPrecision = 10 * time.Second

// SyncGap exchanges the end of the last gap between the journal and the connection to the store. So a new agent, or a new connection,
// still knows that other machines may not have reported yet.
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

// IsDrained reports whether hooks before a reboot may have run, and those after it have not. Then those must run, whatever happens
// to the slot.
func (j *Journal) IsDrained() bool { return j.Drained != "" }

// SetDrained saves the boot in which the machine was drained, or with "" that it is in service again.
func (j *Journal) SetDrained(boot string) { set(j, &j.Drained, boot) }

// HasLostState reports whether the machine went down with this slot and came back with an empty state directory, like one
// that boots over the network or an ephemeral container.
func (j *Journal) HasLostState(r *slots.Record) bool {
	wasEmpty := j.IsFirst && len(j.Boots) == 1 // Load has found no boot, and has added this one
	return j.StateDir != "" && wasEmpty && r.Phase == slots.Rebooting
}

// SetOutage saves that the machine may be out of service, or with the zero value that its slot has ended.
func (j *Journal) SetOutage(o Outage) { set(j, &j.Outage, o) }

// SetProbation saves how far the probation is, or with the zero value that it has ended.
func (j *Journal) SetProbation(p Probation) { set(j, &j.Probation, p) }

// SetUnhealthy saves why a canary is not healthy, or with the zero value that it is.
func (j *Journal) SetUnhealthy(why reason.Reason) { set(j, &j.Unhealthy, why) }

// IsUnhealthy reports whether the machine holds back later stages.
func (j *Journal) IsUnhealthy() bool { return j.Unhealthy.Code != "" }
