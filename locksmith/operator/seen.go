package operator

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// Seen is what an operator saw when they chose an action. If the store has something else when the action commits, the action
// changes nothing and returns a [*ChangedError]. Zero fields are not compared.
//
// A pause has no such condition, because it must never fail for that reason: see [slots.Pause.Join].
type Seen struct {
	Since *time.Time // of the pause or the hold to end
	Max   *int       // the limit to change
}

// ChangedError says that an action was refused because somebody else was faster.
type ChangedError struct {
	what string // what has happened in the meantime
}

func (e *ChangedError) Error() string {
	return e.what + ". Nothing was changed: look at the current state, and decide again"
}

func changed(format string, args ...any) error { return &ChangedError{fmt.Sprintf(format, args...)} }

// checkSamePause refuses to end the current pause unless it is the one that began at since. since is nil if no pause was seen, and
// current is nil if there is no pause.
func checkSamePause(since *time.Time, current *slots.Pause) error {
	if current == nil {
		if since != nil {
			return changed("somebody has already ended this pause")
		}
		return nil
	}

	if since == nil || !since.Equal(current.Since) {
		return changed("there is a newer pause, %s", current.Origin())
	}
	return nil
}

// checkHoldToEnd refuses to end another hold than the one that was seen. current may be nil.
func (s Seen) checkHoldToEnd(current *slots.MachineHold) error {
	switch {
	case s.Since == nil:
		return nil
	case current == nil:
		return changed("this hold has already ended")
	case !s.Since.Equal(current.Since):
		return changed("%s has a newer hold: it is %s", current.Name(), current)
	}
	return nil
}

// checkMax refuses to replace a limit that was not seen.
func (s Seen) checkMax(current, wanted int) error {
	switch {
	case s.Max == nil, *s.Max == current:
		return nil
	case wanted == 0: // it stops all reboots, so it must succeed like a pause
		return nil
	case wanted == current: // as after a commit whose answer was lost
		return nil
	}
	return changed("somebody has changed the limit from %d to %d", *s.Max, current)
}
