package journal

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/coordd/coordd/locksmith/reason"
)

const packagesFile = "packages" // in the state directory: the versions before the update, one on each line

// Update is the last update of a machine that is out of service for it.
type Update struct {
	Unit      string `json:"unit"`
	BootID    string `json:"boot_id"`              // in which it began
	IsRunning bool   `json:"is_running,omitempty"` // as far as the agent knows
	Failure   string `json:"failure,omitempty"`    // why the unit has not succeeded, until an operator accepts that
	Installed string `json:"installed,omitempty"`  // names some of its packages

	// UndrainsFirst says that the drain makes the health checks fail. Without a boot, only the hooks after it let them pass.
	UndrainsFirst bool `json:"undrains_first,omitempty"`
	// NeedsRepair says that the unit or the checks have failed. Another update takes no further machine out of service.
	NeedsRepair bool `json:"needs_repair,omitempty"`
}

// IsSet reports whether there is an update.
func (u *Update) IsSet() bool { return u.Unit != "" }

// WhyFailed returns Failure as a reason.
func (u *Update) WhyFailed() reason.Reason {
	return reason.Reason{Code: reason.UpdateFailed, Subject: u.Unit, Detail: u.Failure}
}

// BeginUpdate saves an update that is about to start. After an error it must not: the next agent would not know that it runs.
func (j *Journal) BeginUpdate(u Update) error {
	was := j.Update
	j.Update = u
	err := j.save(j.StateDir)
	if err != nil {
		j.Update = was
	}
	return err
}

// SetUpdate saves a change of the update, or with the zero value that the machine is in service again.
func (j *Journal) SetUpdate(u Update) {
	if j.Update != u {
		j.Update = u
		j.Save()
	}
}

// SetPackages saves the versions that are installed before an update; none if they are unknown.
func (j *Journal) SetPackages(versions []string) error {
	return j.StateDir.Write(packagesFile, strings.Join(versions, "\n"))
}

// Packages returns what SetPackages has saved.
func (j *Journal) Packages() []string {
	text, _, err := j.StateDir.Read(packagesFile)
	if !errors.Is(err, fs.ErrNotExist) {
		j.Warn("cannot read the packages from before the update", err)
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}
