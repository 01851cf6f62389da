package slots

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

// An [Obstacle] is the one form in which the rules see another machine, whether they know it from a slot, a queue, a status or the
// list. This file builds obstacles, and has the parts of messages that describe them.

// Cause says why a machine is an [Obstacle].
type Cause string

// The causes.
const (
	HasSlot   Cause = "has a slot"
	InQueue   Cause = "in the queue"
	NotDone   Cause = "not done"   // it wants a reboot, may want one, or is still checking its health
	OldKernel Cause = "old kernel" // it is a canary, and has not run the kernel of a later stage
	Unhealthy Cause = "unhealthy"  // it has no slot, and its checks fail
	Silent    Cause = "silent"     // its agent has no status, which may be due to the store
	Missing   Cause = "missing"    // the monitor has confirmed that its agent is gone
)

// Obstacle is a machine that others may have to wait for.
type Obstacle struct {
	ID       string
	Group    string // of its slot or queue, and otherwise of its agent
	Hostname string
	Zone     string
	Stage    int
	Priority int
	Member   string // its name as a member of the store, if that member is down with the machine

	Cause Cause
	Since time.Time // when it became an obstacle, as far as that is known
	Slot  *Record   // only for HasSlot

	request *Request // for HasSlot and InQueue
	waits   waits    // what later stages wait for: see stage.go
	note    string   // why it has not rebooted yet, as its agent reports it

	severity health.Verdict // of an unhealthy machine: how badly its checks fail
	changed  time.Time      // of a silent or missing machine: when it last rebooted or updated
	needsID  bool           // of a silent or missing machine: its host name is not unique, so commands must use its id
}

// InQueue returns the machine as an obstacle to those behind it in the queue.
func (r *Request) InQueue() *Obstacle {
	return &Obstacle{
		ID: r.ID, Group: r.Group, Hostname: r.Hostname, Zone: r.Zone, Stage: r.Stage, Priority: r.Priority, Member: r.Member,
		Cause: InQueue, Since: r.Since, request: r, waits: forTurn,
	}
}

// Obstacle returns the holder of the slot as an obstacle.
func (r *Record) Obstacle() *Obstacle {
	o := r.InQueue()
	o.Cause, o.Slot = HasSlot, r
	if r.Failed != "" {
		o.waits |= forHealth
	}
	return o
}

// obstacle returns a listed machine that has neither a slot nor a place in the queue.
func (m *Machine) obstacle(cause Cause) *Obstacle {
	return &Obstacle{
		ID: m.ID, Group: m.Group, Hostname: m.Hostname, Zone: m.Zone, Stage: m.Stage, Priority: m.Priority, Member: m.Member, Cause: cause,
	}
}

// Name returns the host name or, without one, the machine id.
func (o *Obstacle) Name() string { return cmp.Or(o.Hostname, o.ID) }

// Identity returns what tells the machine from others. The id alone does not, because cloned machines share it.
func (o *Obstacle) Identity() machine.Identity {
	if o.request != nil {
		return o.request.Identity()
	}
	return machine.Identity{ID: o.ID, Group: o.Group, Hostname: o.Hostname}
}

// IsOfGroup reports whether the machine belongs to a group. Its slot may be of another one.
func (o *Obstacle) IsOfGroup(group string) bool {
	if o.request != nil {
		return o.request.IsOfGroup(group)
	}
	return o.Group == group
}

// IsAbsent reports whether the machine is silent or missing.
func (o *Obstacle) IsAbsent() bool { return o.Cause == Silent || o.Cause == Missing }

// MarshalJSON writes a machine that is down in the form of a slot. If it has none, its cause stands in the place of the phase.
func (o *Obstacle) MarshalJSON() ([]byte, error) {
	if o.Slot != nil {
		return json.Marshal(o.Slot)
	}

	shown := Record{Phase: Phase(o.Cause), PhaseSince: o.Since, Request: Request{
		ID: o.ID, Group: o.Group, Hostname: o.Hostname, Zone: o.Zone, Stage: o.Stage, Priority: o.Priority, Member: o.Member,
		Since: o.Since, Reason: "its agent does not respond",
	}}
	if o.Cause == Unhealthy {
		shown.Reason = "it is not healthy"
	}
	if o.severity != health.MayServe {
		shown.Failed = "its health checks keep failing"
	}
	return json.Marshal(shown)
}

// nameAndCause returns the name of a machine that is down and, unless it has a slot for a reboot, why it is down.
func (o *Obstacle) nameAndCause() string {
	switch {
	case o.request == nil:
		return o.Name() + " (" + string(o.Cause) + ")"
	case o.request.Home != "": // a restart
		return o.Name() + " (" + cmp.Or(o.request.Reason, "restart") + ")"
	case o.request.listing != nil: // a default lock
		return o.Name() + " (locked in group " + o.Group + ")"
	}
	return o.Name()
}

// ForgetCommand returns the command after which nobody waits for a silent, missing or unhealthy machine.
func (o *Obstacle) ForgetCommand() string {
	if o.needsID {
		return ForgetCommand(o.Group, o.ID)
	}
	return ForgetCommand(o.Group, o.Name())
}

// howToForget returns the end of a refusal that o causes, or "" if o is nil or cannot be forgotten. A machine that was retired
// looks like one that has crashed, so others wait for it until an operator forgets it.
func (o *Obstacle) howToForget() string {
	switch {
	case o == nil:
		return ""
	case o.Cause == Unhealthy:
		return "; repair " + o.Name() + " or, to continue while it is down, run: " + o.ForgetCommand()
	case o.IsAbsent():
		return "; if " + o.Name() + " is gone for good, was reinstalled or no longer runs an agent, run: " + o.ForgetCommand()
	}
	return ""
}

// likelierGone returns the one of two machines that a refusal should advise to forget: missing ones come before silent ones,
// and those before unhealthy ones. best is the choice so far, or nil. It stays if o cannot be forgotten.
func likelierGone(best, o *Obstacle) *Obstacle {
	rank := func(x *Obstacle) int { return slices.Index([]Cause{Missing, Silent, Unhealthy}, x.Cause) }
	if rank(o) < 0 {
		return best
	}
	if best == nil || cmp.Or(cmp.Compare(rank(o), rank(best)), cmp.Compare(o.Name(), best.Name())) < 0 {
		return o
	}
	return best
}
