// Package manual carries a reboot that an operator asks for from 'locksmithctl reboot' to the agent, and its progress back.
//
// The command talks to the goroutine of the control socket, and the reboot is the work of the agent's goroutine. The two meet in an
// [Inbox]. A [Call] is one request while its command waits for the result. It is never saved, and it ends when the command does,
// so it cannot reboot the machine later. Its stages are:
//
//	Pending ──► Running ──► Committed ──► GoingDown, Uncertain
//	   │           └────────────┴───────► GivenUp
//	   └────────────────────────────────► Declined, Busy
package manual

import (
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// Request asks the agent to reboot its machine with a slot that the command has taken or found.
type Request struct {
	Reason   string     `json:"reason"`
	Operator bus.Person `json:"operator"`

	// These identify the grant. A fence alone could be that of another store.
	Fence int64     `json:"fence"`
	Since time.Time `json:"since"`
}

// Stage is how far a call is.
type Stage string

// The stages.
const (
	Pending   Stage = "pending"   // the agent has not seen the call
	Running   Stage = "running"   // it warns users, drains or checks the machine
	Committed Stage = "committed" // it asks for the reboot; the call cannot be withdrawn

	GoingDown Stage = "going-down"
	Uncertain Stage = "uncertain" // logind has given no clear answer
	GivenUp   Stage = "given-up"  // the machine stays up, and the agent undoes what it has begun
	Declined  Stage = "declined"  // the agent cannot do it, but has no objection to a reboot
	Busy      Stage = "busy"      // the agent may be taking the machine down for another request
)

// IsFinal reports whether the stage is the result of a call.
func (s Stage) IsFinal() bool { return s != Pending && s != Running && s != Committed }

// Progress is what the command learns about its call.
type Progress struct {
	Stage   Stage       `json:"stage"`
	State   string      `json:"state,omitempty"`    // of the agent, while the call is running
	Why     reason.List `json:"why,omitempty"`      // why the call waits, or has ended
	HasSlot bool        `json:"has_slot,omitempty"` // the agent has taken the slot over, so the command must leave it alone
}

// Inbox has the last call. The agent and the control socket may use it concurrently.
type Inbox struct {
	wake chan struct{}

	mu   sync.Mutex
	last *Call
}

// NewInbox returns an empty inbox.
func NewInbox() *Inbox { return &Inbox{wake: make(chan struct{}, 1)} }

// Wake gets a value when a call begins or is withdrawn.
func (in *Inbox) Wake() <-chan struct{} { return in.wake }

// Submit begins a call. While another one has not ended, the new one is [Busy] at once.
func (in *Inbox) Submit(r Request) *Call {
	in.mu.Lock()
	defer in.mu.Unlock()

	call := &Call{Request: r, progress: Progress{Stage: Pending}, changed: make(chan struct{}, 1), wake: in.wake}
	if in.last != nil && !in.last.Progress().Stage.IsFinal() {
		call.End(Busy, reason.New(reason.Busy, "locksmithd is rebooting this machine already: "+in.last.Reason))
		return call
	}

	in.last = call
	notify(in.wake)
	return call
}

// Pending returns the call that waits for the agent, or nil.
func (in *Inbox) Pending() *Call {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.last == nil || in.last.Progress().Stage != Pending {
		return nil
	}
	return in.last
}

// Call is one request and its progress. Its methods may be called concurrently.
type Call struct {
	Request

	changed chan struct{} // for the command
	wake    chan struct{} // for the agent

	mu       sync.Mutex
	progress Progress
}

// Progress returns how far the call is.
func (c *Call) Progress() Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.progress
}

// Changed gets a value when Progress may have changed.
func (c *Call) Changed() <-chan struct{} { return c.changed }

// Accept reports whether the call is now running. It is false after a withdrawal.
func (c *Call) Accept(hasSlot bool) bool {
	return c.advance(Progress{Stage: Running, HasSlot: hasSlot}, Pending)
}

// Report tells the command what the agent does for a running call.
func (c *Call) Report(state string, why reason.List) {
	c.advance(Progress{Stage: Running, State: state, Why: why}, Running)
}

// Commit reports whether the agent may ask for the reboot. Of Commit and Withdraw, only the first has an effect.
func (c *Call) Commit() bool { return c.advance(Progress{Stage: Committed}, Running) }

// End sets the result, unless the call has one.
func (c *Call) End(result Stage, why ...reason.Reason) {
	c.advance(Progress{Stage: result, Why: why}, Pending, Running, Committed)
}

// Expire ends the call if the agent has not accepted it, and reports whether it did.
func (c *Call) Expire(why reason.Reason) bool {
	return c.advance(Progress{Stage: Busy, Why: reason.List{why}}, Pending)
}

// Withdraw ends the call because its command has stopped waiting, unless it is committed. It wakes an agent that has begun the work.
func (c *Call) Withdraw(why reason.Reason) {
	if !c.Expire(why) {
		c.advance(Progress{Stage: GivenUp, Why: reason.List{why}}, Running)
		notify(c.wake)
	}
}

// advance changes the progress of a call that is in one of the stages from, and reports whether it was.
func (c *Call) advance(next Progress, from ...Stage) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(from, c.progress.Stage) {
		return false
	}

	// Once the agent has taken the slot over, it stays responsible for it.
	next.HasSlot = next.HasSlot || c.progress.HasSlot
	c.progress = next
	notify(c.changed)
	return true
}

// notify wakes the reader of a channel with a buffer of one, and never blocks.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
