package damage

import (
	"errors"
	"fmt"

	"github.com/coordd/coordd/recipes/input"
)

// ErrDamaged says that a member's data cannot be used.
var ErrDamaged = errors.New("this member's data is damaged")

// RebuildFlag is the flag that makes a member fetch what it lacks from the other members.
const RebuildFlag = "--rebuild-from-peers"

// Err returns an error that matches [ErrDamaged], or nil if nothing is damaged. Its text is
// one line that says what is damaged, what that means and how to repair it.
func (r *Report) Err() error {
	switch r.Diagnosis() {
	case Sound, NoData, Differs:
		return nil
	}
	return fmt.Errorf("%w: %s. %s. %s", ErrDamaged, r.Where(), r.Meaning(), r.Remedy())
}

// Where says what is damaged, and in which file.
func (r *Report) Where() string {
	if r.Log.State != Whole {
		return "log: " + r.Log.String()
	}
	return "store: " + r.Store.String()
}

func (p *Part) String() string {
	if p.Offset >= 0 {
		return fmt.Sprintf("%s: offset %d: %s", p.File, p.Offset, p.Problem)
	}
	return fmt.Sprintf("%s: %s", p.File, p.Problem)
}

// Meaning says what the state of the data means for the member.
func (r *Report) Meaning() string {
	switch r.Diagnosis() {
	case Differs:
		return "All can be read, but by an alarm CORRUPT this member's store is not what the others have"
	case StoreLost:
		return "The log is whole, so nothing that this member has acknowledged is lost, nor whom it voted for; but it has no state to serve"
	case LogLost:
		return "What this member has acknowledged and whom it voted for is not known any more, so it must not continue as the same member. Nothing is lost while the majority of the members is whole"
	case NoData:
		return "There are no data: either the member is new, or this is not its directory, or all is lost"
	}
	return "All is whole"
}

// KeepIfOthersLostData begins the advice for a member with the alarm CORRUPT, which only says that the member is in the minority.
const KeepIfOthersLostData = "If the others started without data or from older copies of their disks, " +
	"keep the data of this member and restore the others: see docs/guides/rebuild-member.md#the-alarm-corrupt."

// Remedy says what to do.
func (r *Report) Remedy() string {
	switch v := r.Diagnosis(); {
	case v == Sound:
		return ""
	case v == NoData:
		return fmt.Sprintf("If all is lost, start coordd once with %s beside its flags: it comes back as a new member with what the others have", RebuildFlag)
	case r.Contents != nil && len(r.Contents.Members) == 1:
		return fmt.Sprintf("There is no other member: restore a backup with 'coordctl snapshot restore'; or, without what only the log had, 'coordctl snapshot restore %s --skip-hash-check'", input.ShellWord(r.Store.File))
	case v == Differs:
		return fmt.Sprintf(KeepIfOthersLostData+
			" Otherwise start coordd once with %s beside its flags: it gets the store from another member, and keeps its own beside it", RebuildFlag)
	case v == LogLost:
		return fmt.Sprintf("Start coordd once with %s beside its flags: it comes back as a new member with what the others have, and keeps what is damaged beside it. Without other members, restore a backup with 'coordctl snapshot restore'", RebuildFlag)
	}
	return fmt.Sprintf("Start coordd once with %s beside its flags: it gets the store from another member, and keeps the damaged one beside it. Without other members, restore a backup with 'coordctl snapshot restore'", RebuildFlag)
}
