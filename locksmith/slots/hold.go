package slots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/human"
)

// An operator can put a machine on hold, so that it stays up. The holds of a group are stored in its [Schedule], and
// [hearing.checkHolds] enforces them.

// MachineHold keeps one machine from getting a slot for some time. Other machines pass it, but later stages wait for it.
type MachineHold struct {
	ID       string    `json:"id"`                 // the hold is matched by this alone, so a new host name does not end it
	Hostname string    `json:"hostname,omitempty"` // for operators
	By       string    `json:"by"`
	Reason   string    `json:"reason"`
	Since    time.Time `json:"since"`
	Until    time.Time `json:"until"`
}

// Name returns the host name or, without one, the machine id.
func (h *MachineHold) Name() string { return cmp.Or(h.Hostname, h.ID) }

func (h *MachineHold) String() string {
	return fmt.Sprintf("on hold by %s until %s: %s", h.By, human.Time(h.Until.UTC()), h.Reason)
}

// covers reports whether the hold is for the machine that asks with an ID. Zincati, a FleetLock client, asks with an ID that it
// derives from the machine id. That one matches too if the hold has no host name.
func (h *MachineHold) covers(id string) bool {
	if h.ID == id {
		return true
	}
	return h.Hostname == "" && machine.IsZincatiOf(h.ID, id) // FleetLock has no host names
}

func (h *MachineHold) check() error {
	if err := checkName("machine id", h.ID); err != nil {
		return err
	}
	if err := setting.Name(h.Reason); err != nil {
		return fmt.Errorf("slots: reason of the hold: %w: %w", ErrPolicy, err)
	}
	if d := h.Until.Sub(h.Since); d < time.Second || d > MaxDuration {
		return fmt.Errorf("slots: length of the hold: %w: it must be from a second to 366 days", ErrPolicy)
	}
	return nil
}

// HoldOf returns the hold of a machine, or nil if it has none now.
func (s *Schedule) HoldOf(id string, now time.Time) *MachineHold {
	for i := range s.Holds {
		if h := &s.Holds[i]; now.Before(h.Until) && h.covers(id) {
			return h
		}
	}
	return nil
}

// without returns the schedule without the hold of one machine, and without those that have expired.
func (s Schedule) without(id string, now time.Time) Schedule {
	s.Holds = slices.DeleteFunc(slices.Clone(s.Holds), func(h MachineHold) bool { return h.ID == id || !now.Before(h.Until) })
	return s
}

// PutOnHold stores a hold, which replaces an earlier one of that machine. An agent that has a slot gives it up, unless it has asked
// for the reboot: see [Slot.Paused]. PutOnHold returns [ErrName] or [ErrPolicy] if the hold is invalid, or the group has too many.
func (g *Group) PutOnHold(ctx context.Context, h MachineHold, checks ...Check) error {
	if err := h.check(); err != nil {
		return err
	}
	why := fmt.Sprintf("until %s: %s", human.Time(h.Until.UTC()), h.Reason)
	event := Event{Time: h.Since, Kind: PutOnHold, ID: h.ID, Hostname: h.Hostname, By: h.By, Reason: why}
	t := g.begin(ctx, "put "+h.Name()+" on hold")
	t.class = stopWrite

	return t.changeAndTrim(t.once(&event, checks, func(was Terms) ([]clientv3.Op, error) {
		changed := was.Schedule.without(h.ID, h.Since)
		changed.Holds = append(changed.Holds, h)
		return g.putSchedule(was.Schedule, changed)
	}))
}

// Unhold ends the hold of a machine, and returns it. It returns [ErrNotOnHold] if there is none.
func (g *Group) Unhold(ctx context.Context, id, by string, now time.Time, checks ...Check) (ended *MachineHold, err error) {
	event := Event{Time: now, Kind: Unheld, ID: id, By: by}
	t := g.begin(ctx, "end the hold of "+id)

	err = t.changeAndTrim(t.once(&event, checks, func(was Terms) ([]clientv3.Op, error) {
		if ended = was.Schedule.HoldOf(id, now); ended == nil {
			return nil, ErrNotOnHold
		}
		event.Hostname = ended.Hostname
		return g.putSchedule(was.Schedule, was.Schedule.without(ended.ID, now))
	}))
	return ended, err
}

// MaxDuration is the longest hold, and the longest duration in a policy.
const MaxDuration = maxSeconds * time.Second
