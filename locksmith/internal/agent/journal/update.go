package journal

import (
	"errors"
	"io/fs"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file keeps the progress of a package update, and the lists of packages and services that belong to it. An update can restart the
// agent or need a reboot, so one agent often begins it and another finishes it. Package updater makes the changes.

// PackageList names a file in the state directory. Each line has the version of a package or, in most lists, the name of a service.
type PackageList string

// The lists.
const (
	BeforeUpdate PackageList = "packages"     // all packages that were installed before the last update
	ByUpdate     PackageList = "new-packages" // the packages that the last update has installed, unless it has failed
	NotRestarted PackageList = "old-code"     // the services that the last update has left with old code
	Ran          PackageList = "ran"          // the enabled daemons that have run in the last update, or an earlier one
	RanFirst     PackageList = "ran-first"    // those of them that only an installation has started
	Suspect      PackageList = "suspect"      // the elected services that have failed on this canary, until one passes a soak here

	// Only earlier releases write these.
	Watched PackageList = "watched" // the services that the last update has restarted or broken
	Broken  PackageList = "broken"  // the services that were failing at the last check
)

// Update is the record of one update. The zero value is no update.
type Update struct {
	Unit      string `json:"unit"`
	BootID    string `json:"boot_id"`              // in which it began
	IsRunning bool   `json:"is_running,omitempty"` // as far as the agent knows
	Failure   string `json:"failure,omitempty"`    // why the unit or the checks have failed, until an operator accepts that
	Cause     string `json:"cause,omitempty"`      // of the unit's failure, in the words of the package manager
	Installed string `json:"installed,omitempty"`  // names some of its packages

	// UndrainsFirst says that the drain makes the health checks fail. Unless the machine reboots, the hooks that undrain it must
	// therefore run before the checks.
	UndrainsFirst bool `json:"undrains_first,omitempty"`
	// NeedsRepair says that an update has failed since the machine was last in service. The next update is then a repair.
	NeedsRepair bool `json:"needs_repair,omitempty"`
	// HasFailed says that this update has failed, even if an operator has accepted the failure.
	HasFailed bool `json:"has_failed,omitempty"`

	Omissions

	// EarlierShutdown is the time, in microseconds since 1970, of a shutdown that was scheduled before the update began, or 0.
	EarlierShutdown int64 `json:"earlier_shutdown,omitempty"`
	// MayShutDown says that another shutdown was scheduled when the unit ended, or that logind did not tell.
	MayShutDown bool `json:"may_shut_down,omitempty"`
}

// UpdatePhase is how far an update is. Package updater has the transitions.
type UpdatePhase int

// The phases.
const (
	NoUpdate        UpdatePhase = iota // the machine has passed its checks since its last update
	UpdateRuns                         // the unit was started, and the agent has not seen it end
	UpdateInstalled                    // the unit has ended, and the machine has yet to pass its checks
	UpdateFailed                       // only a retry or an unlock puts the machine back into service
)

// Phase returns how far the update is.
func (u *Update) Phase() UpdatePhase {
	switch {
	case u.Unit == "":
		return NoUpdate
	case u.IsRunning:
		return UpdateRuns
	case u.Failure != "":
		return UpdateFailed
	}
	return UpdateInstalled
}

// These limit the parts of a failure, in bytes. The first must hold the names of some daemons, and the whole advice for one.
// They leave room for the names of packages in a notification.
const (
	maxFailure = 400
	maxCause   = 200
)

// WhyFailed returns Failure as a reason, and names the packages.
func (u *Update) WhyFailed() reason.List {
	why := reason.List{{Code: reason.UpdateFailed, Subject: u.Unit, Detail: line.Of(u.Failure, maxFailure)}}
	if u.Cause != "" {
		why = append(why, reason.New(reason.Other, line.Of(u.Cause, maxCause)))
	}
	if u.Installed != "" {
		why = append(why, reason.New(reason.Other, "its packages are "+u.Installed))
	}
	return why
}

// BeginUpdate saves an update that is about to start. After an error it must not start: the next agent would not know that it runs.
func (j *Journal) BeginUpdate(u Update) error {
	was := j.Update
	j.Update = u
	err := j.save(j.StateDir)
	if err != nil {
		j.Update = was
	}
	return err
}

// SetUpdate saves a change of the update.
func (j *Journal) SetUpdate(u Update) { set(j, &j.Update, u) }

// FinishUpdate saves that the machine is in service again.
func (j *Journal) FinishUpdate() {
	if j.Update.Phase() != NoUpdate {
		j.LastUpdate = j.Update
		j.LastUpdate.NeedsRepair = false
		j.noteUpToDate()
		j.SetUpdate(Update{})
	}
}

// noteUpToDate notes that the last update has brought the machine up to date, unless it has failed or has left packages out.
func (j *Journal) noteUpToDate() {
	if j.LastUpdate.isComplete() {
		j.UpToDate = j.Updated
		j.LastComplete = slots.OccurredAt(j.Updated)
	}
}

// UpToDateAt returns when the machine last had all its updates. Until that has happened, the time of the first call counts,
// so that a machine which never updates becomes overdue too. The result is zero if the agent does not update its machine.
func (j *Journal) UpToDateAt(now time.Time) time.Time {
	if !j.isLoaded || j.Settings.Rollouts.Update == "" {
		return time.Time{}
	}

	const maxSkew = 24 * time.Hour // a time from a clock that was far ahead would keep the alert silent
	if j.UpToDate.IsZero() || j.UpToDate.Sub(now) > maxSkew {
		j.UpToDate = now.UTC()
		if j.LastComplete.Known == slots.KnownTime { // it is from the same clock
			j.LastComplete = slots.Occurrence{Known: slots.NotKnown}
		}
		j.Save()
	}

	return j.UpToDate
}

// FinishEmptyUpdate saves an update that had nothing to install, and for which the machine has stayed in service.
func (j *Journal) FinishEmptyUpdate(unit string, omitted Omissions, now time.Time) {
	j.LastUpdate = Update{Unit: unit, BootID: j.BootID, UndrainsFirst: j.LastUpdate.UndrainsFirst, Omissions: omitted}
	j.Updated = now.UTC()
	j.noteUpToDate()
	j.Save()
}

// SetTriedPackages saves the digest of the packages with which the canary has run its elected services.
func (j *Journal) SetTriedPackages(digest string) { set(j, &j.TriedPackages, digest) }

// SetRecordID saves which record the package manager has, or with "" that the record is about to be replaced.
func (j *Journal) SetRecordID(id string) { set(j, &j.RecordID, id) }

// SetPackages saves a list. It is empty if the versions are unknown.
func (j *Journal) SetPackages(list PackageList, versions []string) {
	j.Warn("cannot save a list of packages", j.StateDir.Write(string(list), strings.Join(versions, "\n")))
}

// Packages returns what SetPackages has saved.
func (j *Journal) Packages(list PackageList) []string {
	text, _, err := j.StateDir.Read(string(list))
	if !errors.Is(err, fs.ErrNotExist) {
		j.Warn("cannot read a list of packages", err)
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}
