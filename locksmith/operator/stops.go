package operator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// A pause, a hold and a blackout stop reboots, and a colleague may rely on each. The checks of this file refuse an action that
// would end such a stop as a side effect. Each runs as a check of the action's transaction, and changes nothing if it refuses.

var (
	// ErrJoinedPause is the error of a resume without force that would end several pauses.
	ErrJoinedPause = errors.New("this would end more than one pause")
	// ErrShorterHold is the error of a hold that would replace a longer one.
	ErrShorterHold = errors.New("already has a longer hold")
)

// checkSinglePause refuses to end a joined pause without force. current may be nil.
func checkSinglePause(current *slots.Pause, force bool) error {
	if current == nil || force {
		return nil
	}
	if current.IsJoined() {
		return fmt.Errorf("%w: it is paused %s", ErrJoinedPause, current.Origin())
	}
	return nil
}

// checkHoldIsNotShortened refuses a hold that ends before the one that it replaces. That is only the hold with the same ID:
// another one that covers the machine stays.
func checkHoldIsNotShortened(current *slots.Schedule, wanted *slots.MachineHold) error {
	for _, h := range current.Holds {
		if h.ID == wanted.ID && h.Until.After(wanted.Until) {
			return fmt.Errorf("%s %w: it is %s", h.Name(), ErrShorterHold, &h)
		}
	}
	return nil
}

// DroppedBlackoutsError is the error of a list of blackouts that leaves out some that have not ended.
type DroppedBlackoutsError struct {
	Blackouts []string
}

func (e *DroppedBlackoutsError) Error() string {
	return "the new list drops blackouts that have not ended: " + strings.Join(e.Blackouts, "; ")
}

// checkBlackoutsAreKept refuses a list that drops a blackout. An empty list is the way to remove them on purpose.
func checkBlackoutsAreKept(current, wanted *slots.Schedule, now time.Time) error {
	if len(wanted.Blackouts) == 0 || slices.Equal(wanted.Blackouts, current.Blackouts) {
		return nil
	}

	dropped, err := wanted.DroppedBlackouts(current, now)
	if err != nil {
		return err
	}
	if len(dropped) > 0 {
		return &DroppedBlackoutsError{Blackouts: dropped}
	}
	return nil
}
