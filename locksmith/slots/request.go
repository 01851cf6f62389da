package slots

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// Limits of a [Request].
const (
	MaxStage    = 99 // the last stage; the canaries are in the first, 0
	MaxPriority = 99 // the highest priority; 0 is the lowest and the default
)

// Values of Request.TakenBy.
const (
	TakenByAgent     = "locksmithd"
	TakenByOperator  = "locksmithctl"
	TakenByRestart   = "locksmithctl restart"
	TakenByFleetLock = "fleetlock"
)

// Request says which machine asks for a slot, and what for. It waits in a queue, and becomes a part of the slot's [Record].
type Request struct {
	ID       string `json:"id"`                 // machine id, unique in the group
	Group    string `json:"group"`              // of the slot; set by Acquire and Enqueue
	Hostname string `json:"hostname,omitempty"` // for operators
	Zone     string `json:"zone,omitempty"`     // failure domain
	Stage    int    `json:"stage,omitempty"`    // 0 to MaxStage: earlier ones go first
	Priority int    `json:"priority,omitempty"` // 0 to MaxPriority: within a stage, higher ones go first
	Member   string `json:"member,omitempty"`   // its name as a member of the store, "" if the machine runs none

	// Home is for the restart of a unit, whose slot is in a group of its own: the group of the machine's agent. The machine
	// is down in both, and the pauses and limits of both apply.
	Home string `json:"home,omitempty"`
	// Unit is what a restart restarts. Read it with [Request.RestartedUnit].
	Unit string `json:"unit,omitempty"`

	// Kernel is the release that the machine will boot, or its beginning, such as 6.12; "": unknown. A canary must run it first.
	Kernel string `json:"kernel,omitempty"`
	// RunningKernel is the release that the machine runs. It supplies the flavour, such as cloud-amd64, if Kernel has none. A
	// [Waiter] takes it from the status that it has reported.
	RunningKernel string `json:"running_kernel,omitempty"`
	Distribution  string `json:"distribution,omitempty"` // ID of os-release(5)

	BootID  string    `json:"boot_id,omitempty"`  // the boot under which this was last written
	TakenBy string    `json:"taken_by,omitempty"` // program that asks
	Claim   string    `json:"claim,omitempty"`    // random id of this grant, which the machine's agent keeps in its state directory; "": none
	Reason  string    `json:"reason,omitempty"`   // why it asks
	Since   time.Time `json:"since"`              // when it began to wait in the queue, or to hold the slot
	// Reconnected is when a [Waiter] asked again after it had lost its lease. Other machines may not have reported since.
	Reconnected time.Time `json:"reconnected,omitzero"`

	// PassesCanaries lets a machine in the queue go before earlier stages. Later stages still wait for it.
	PassesCanaries bool `json:"passes_canaries,omitempty"`
	// ForRollout says that a rollout asks for the reboot. The machine does not wait for a canary whose own reboot
	// a scheduled rollout has postponed.
	ForRollout bool `json:"for_rollout,omitempty"`
	// ByCommand says that 'locksmithctl reboot' asks. That reboot ends with its command, so no agent resumes it.
	ByCommand bool `json:"by_command,omitempty"`
	// InARow counts the machine's reboots in quick succession. The agent reads it here if the boot has erased its own count.
	InARow int `json:"in_a_row,omitempty"`

	// Position orders the requests of one stage and priority. It is the create revision of the key in the queue, and otherwise 0.
	Position int64 `json:"-"`

	listing *listing // set only for a default lock whose machine belongs to another group: see defaultlock.go
}

// Name returns the host name or, without one, the machine id.
func (r Request) Name() string { return cmp.Or(r.Hostname, r.ID) }

// RestartedUnit returns the unit of a restart, also if an earlier release has stored the request. It returns "" for a reboot.
func (r Request) RestartedUnit() string {
	if r.Unit == "" && r.isRestart() {
		return reason.UnitOf(r.Reason)
	}
	return r.Unit
}

func (r *Request) isRestart() bool { return r.TakenBy == TakenByRestart || r.Home != "" }

// isAwayFromHome reports whether r is a restart whose slot is in another group than its machine.
func (r *Request) isAwayFromHome() bool { return r.Home != "" && r.Home != r.Group }

// followsCanaries reports whether r is a restart that waits for the earlier stages of its home.
func (r *Request) followsCanaries() bool { return r.isAwayFromHome() && r.Stage > 0 }

// lacksHome reports whether r is a restart that does not name the group of its machine, as on a machine without an agent. Only the
// list of machines can then tell in which group it counts.
func (r *Request) lacksHome() bool { return r.isRestart() && r.Home == "" }

// slotKey names the slot that a machine holds or waits for. Cloned machines with the same id have the same key.
type slotKey struct{ group, id string }

func (r *Request) key() slotKey { return slotKey{r.Group, r.ID} }

// Runs reports whether the machine runs the member or observer of the store with this name, as far as the request tells.
func (r *Request) Runs(server string) bool {
	if r.Member != "" {
		return r.Member == server
	}
	return r.ID == server || SameHost(r.Hostname, server)
}

// HowToRelease tells an operator which command releases a slot that nobody uses.
func (r *Request) HowToRelease() string {
	return "if the slot is not in use, run: " + UnlockCommand(r.Group, r.Name())
}

// Check returns what is wrong with a request before it is stored: an [ErrName], or nil.
func (r Request) Check() error {
	if err := checkName("machine id", r.ID); err != nil {
		return err
	}
	if r.Home != "" {
		if err := checkName("group", r.Home); err != nil {
			return err
		}
	}

	if err := inRange("stage", r.Stage, MaxStage, ErrName); err != nil {
		return err
	}
	return inRange("priority", r.Priority, MaxPriority, ErrName)
}

// inRange returns an error of a kind unless n is from 0 to limit.
func inRange[N int | int64](what string, n, limit N, kind error) error {
	if n < 0 || n > limit {
		return fmt.Errorf("slots: %s %d: %w: 0 to %d are allowed", what, n, kind, limit)
	}
	return nil
}

// checkName returns [ErrName] unless name can be a machine id or the name of a group. what says which of them it is.
func checkName(what, name string) error {
	err := setting.Name(name)

	// Refuse invisible characters too. Those that set the text direction would change how people read the rest of a line.
	if err == nil && strings.ContainsFunc(name, func(c rune) bool { return !unicode.IsGraphic(c) }) {
		hidden := input.Hidden(name)
		if hidden == nil {
			hidden = errors.New("it has hidden characters")
		}
		err = fmt.Errorf("%q: %w", name, hidden)
	}

	if err != nil {
		return fmt.Errorf("slots: %s: %w: %w", what, ErrName, err)
	}
	return nil
}
