package journal

import (
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file tells operators how far behind the machine is: when it last had a complete update, and what its last update has left out.

// These keep the status small. The log and the report of the rollout have more.
const (
	maxOmitted     = 3   // packages that are named
	maxOmittedName = 100 // bytes
)

// Omissions names some of the packages that an update has not installed, and counts the rest.
type Omissions struct {
	// IsIncomplete says that the package manager has left out updates that cannot be installed.
	IsIncomplete bool   `json:"is_incomplete,omitempty"`
	LeftOut      string `json:"left_out,omitempty"`  // those updates; release e50cfaa0 does not record them
	KeptBack     string `json:"kept_back,omitempty"` // the updates that the operator keeps back on purpose
}

// OmissionsOf sums up the lists of a package manager.
func OmissionsOf(uninstallable, keptBack []string) Omissions {
	few := func(packages []string) string {
		names := make([]string, len(packages))
		for i, name := range packages {
			names[i] = line.Of(name, maxOmittedName)
		}
		return line.Few(names, ", ", maxOmitted)
	}
	return Omissions{IsIncomplete: len(uninstallable) > 0, LeftOut: few(uninstallable), KeptBack: few(keptBack)}
}

// isComplete reports whether the update has happened, and has neither failed nor left packages out.
func (u *Update) isComplete() bool { return u.Unit != "" && !u.HasFailed && !u.IsIncomplete }

// inferLastComplete returns the last complete update of a journal that is new, or that release e50cfaa0 has written. UpToDate alone
// does not tell, because it may be only the time at which the agent began to count.
func (m *State) inferLastComplete() slots.Occurrence {
	switch {
	case m.Updated.IsZero() && m.LastUpdate.Phase() == NoUpdate:
		return slots.Occurrence{Known: slots.KnownNever}
	case m.LastUpdate.isComplete() && m.UpToDate.Equal(m.Updated):
		return slots.OccurredAt(m.Updated)
	}
	return slots.Occurrence{Known: slots.NotKnown}
}

// Updates returns what the status says about the updates of the machine.
func (j *Journal) Updates() slots.Updates {
	last := j.LastUpdate
	if phase := j.Update.Phase(); phase == UpdateInstalled || phase == UpdateFailed {
		last = j.Update
	}

	u := slots.Updates{LastComplete: j.LastComplete, HasFailed: last.HasFailed, LeftOut: last.LeftOut, KeptBack: last.KeptBack}
	if last.IsIncomplete && u.LeftOut == "" {
		u.LeftOut = "some packages"
	}
	if j.Settings.Rollouts.Update == "" { // another program may update the machine
		u.LastComplete = slots.Occurrence{Known: slots.NotKnown}
	}
	return u
}
