package slots

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
	"unicode"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/shell"
	"github.com/coordd/coordd/recipes/input"
)

// Limits of a [Record].
const (
	MaxStage    = 99 // the last stage; the canaries are in the first, 0
	MaxPriority = 99 // the highest priority; 0 is the lowest and the default
)

// Values of Record.TakenBy.
const (
	TakenByAgent    = "locksmithd"
	TakenByOperator = "locksmithctl"
	TakenByRestart  = "locksmithctl restart"

	TakenByFleetLock = "fleetlock"
)

// Record describes a machine that holds a slot or waits for one.
type Record struct {
	ID       string `json:"id"`                 // machine id, unique in the group
	Group    string `json:"group"`              // set by Acquire and Enqueue
	Hostname string `json:"hostname,omitempty"` // for operators
	Zone     string `json:"zone,omitempty"`     // failure domain
	Stage    int    `json:"stage,omitempty"`    // 0 to MaxStage: earlier ones go first
	Priority int    `json:"priority,omitempty"` // 0 to MaxPriority: within a stage, higher ones go first
	Member   string `json:"member,omitempty"`   // name in the store's cluster, "" if the machine is not a member
	// Home is for the restart of a unit, whose slot is in a group of its own: the group of the machine's agent. The machine
	// is down in both, and the pauses and limits of both apply.
	Home string `json:"home,omitempty"`
	// StandsFor marks a record that only earlier releases count, in the group that a restart names as its Home. It is the key
	// of that restart's slot.
	StandsFor string `json:"stands_for,omitempty"`
	// Unit is what a restart restarts. Read it with [Record.RestartedUnit].
	Unit string `json:"unit,omitempty" yaml:"-"`

	// Kernel is the release that the machine will boot, or its beginning, such as 6.12; "": unknown. A canary must run it first.
	Kernel string `json:"kernel,omitempty" yaml:"-"`
	// RunningKernel tells the flavour if Kernel does not. A [Waiter] takes it from the status that it has reported.
	RunningKernel string `json:"running_kernel,omitempty" yaml:"-"`
	Distribution  string `json:"distribution,omitempty" yaml:"-"` // ID of os-release(5)

	BootID     string    `json:"boot_id,omitempty" yaml:"boot_id"`   // boot under which the phase was entered
	TakenBy    string    `json:"taken_by,omitempty" yaml:"taken_by"` // program that took the slot
	Claim      string    `json:"claim,omitempty"`                    // random id of this grant, which the machine's agent keeps in its state directory; "": none
	Reason     string    `json:"reason,omitempty"`                   // why the slot was taken
	Note       string    `json:"note,omitempty"`                     // the holder's message about its phase
	Failed     string    `json:"failed,omitempty"`                   // why the machine did not come back healthy; "" if it has not failed
	Phase      Phase     `json:"phase"`                              // set by Acquire, Enqueue and SetPhase
	PhaseSince time.Time `json:"phase_since" yaml:"phase_since"`     // when the phase was entered, by the holder's clock
	Since      time.Time `json:"since"`                              // when the slot was taken or, in the queue, when the reboot was requested
	// Reconnected is when a [Waiter] asked again after it had lost its lease. Other machines may not have reported since.
	Reconnected time.Time `json:"reconnected,omitzero"`

	// Refused is set while a FleetLock client with a slot is told not to reboot. Its last successful request was at PhaseSince.
	Refused RefusedRequests `json:"refused,omitzero" yaml:"-"`

	// StayedUp says that a drain was undone, and that the machine has not rebooted since: see [Slot.Undo].
	StayedUp bool      `json:"stayed_up,omitempty" yaml:"-"`
	Undone   time.Time `json:"undone,omitzero" yaml:"-"` // since when StayedUp is set

	// Updated says that the machine has entered the phase Updating with this slot.
	Updated bool `json:"updated,omitempty" yaml:"-"`

	// Rechecking says that a restart has failed, and that the machine's agent releases the slot when the unit and the
	// machine pass their checks. That agent sets it, and [Slot.SetPhase] clears it.
	Rechecking bool `json:"rechecking,omitempty" yaml:"-"`

	// PassesCanaries lets a machine in the queue go before earlier stages. Later stages still wait for it.
	PassesCanaries bool `json:"passes_canaries,omitempty" yaml:"-"`
	// ForRollout says that a rollout asks for the reboot. The machine does not wait for a canary whose own reboot
	// a scheduled rollout has postponed.
	ForRollout bool `json:"for_rollout,omitempty" yaml:"-"`
	// ByCommand says that 'locksmithctl reboot' has taken the slot. That reboot ends with its command, so no agent resumes it.
	ByCommand bool `json:"by_command,omitempty" yaml:"-"`
	// InARow is how often the machine has just rebooted. Its agent reads it after the boot if that has erased its own count.
	InARow int `json:"in_a_row,omitempty" yaml:"-"`

	// Fence is the create revision of the record's key: for a holder the fence, in the queue
	// the position. It is 0 in a record that was not read from the store.
	Fence    int64 `json:"fence,omitempty"`
	modified int64 // mod revision of the key

	verdict health.Verdict // of an unhealthy machine in [Snapshot.Down]
	needsID bool           // of a silent or missing one: see [namesakes]
	listing *listing       // of a default lock that also counts in another group
}

// Name returns the host name or, without one, the machine id.
func (r Record) Name() string { return cmp.Or(r.Hostname, r.ID) }

// RestartedUnit returns the unit of a restart, also if an earlier release has written the record. It returns "" for a reboot.
func (r Record) RestartedUnit() string {
	if r.Unit == "" && r.isRestart() {
		return reason.UnitOf(r.Reason)
	}
	return r.Unit
}

// Runs reports whether the machine runs the member or observer of the store with this name, as far as the record tells.
func (r *Record) Runs(server string) bool {
	if r.Member != "" {
		return r.Member == server
	}
	return r.ID == server || SameHost(r.Hostname, server)
}

// HowToRelease tells an operator which command releases a slot that nobody uses.
func (r *Record) HowToRelease() string {
	return "if the slot is not in use, run: " + shell.Unlock(r.Group, r.Name())
}

// Check returns what is wrong with a record before it is stored: an [ErrName], or nil.
func (r Record) Check() error {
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

// Where the group is among the parts of a key, counted from the end.
const (
	holderGroupAt = 2 // <group>/<id>
	queuedGroupAt = 3 // <group>/<rank>/<id>
)

// storedRecord is a record as the store has it. Earlier releases do not know the phase Updating, and their dead-holder policy
// would release its slot. For them, that phase has not begun yet.
type storedRecord struct {
	Record
	UpdatingSince time.Time `json:"updating_since,omitzero"`
}

func (r Record) stored() storedRecord {
	s := storedRecord{Record: r}
	if r.Phase == Updating {
		s.UpdatingSince, s.PhaseSince = r.PhaseSince, r.PhaseSince.AddDate(100, 0, 0)
	}
	return s
}

// DecodeHolder reads a record from the key and value of a holder. It returns a
// [*DamagedError] if the value cannot be read, or if it names another machine or group
// than the key.
func DecodeHolder(kv *mvccpb.KeyValue) (Record, error) { return decodeRecord(kv, holderGroupAt) }

// decodeQueued is DecodeHolder for an entry of a queue, whose key also has a rank.
func decodeQueued(kv *mvccpb.KeyValue) (Record, error) { return decodeRecord(kv, queuedGroupAt) }

// decodeRecord reads a record. The id is the last part of the key, and the group is the
// given part, counted from the end.
func decodeRecord(kv *mvccpb.KeyValue, groupAt int) (r Record, err error) {
	path := strings.Split(string(kv.Key), "/")
	group, err := url.QueryUnescape(path[len(path)-groupAt])
	id, idErr := url.QueryUnescape(path[len(path)-1])
	if err == nil {
		err = idErr
	}
	if err == nil {
		var s storedRecord
		err = json.Unmarshal(kv.Value, &s)
		r = s.Record
		r.PhaseSince = cmp.Or(s.UpdatingSince, r.PhaseSince)
	}
	r.Group = cmp.Or(r.Group, group) // records had no group at first
	if err == nil && (r.ID != id || r.Group != group) {
		err = fmt.Errorf("it is the record of machine %q of group %q", r.ID, r.Group)
	}
	if err != nil {
		d := damaged(kv, err)
		d.Group = group
		if groupAt == holderGroupAt {
			d.ID = id
		}
		return Record{}, d
	}
	r.Fence, r.modified = kv.CreateRevision, kv.ModRevision
	return r, nil
}

func collect[T any](list *[]T, kv *mvccpb.KeyValue, decode func(*mvccpb.KeyValue) (T, error)) error {
	value, err := decode(kv)
	if err == nil {
		*list = append(*list, value)
	}
	return err
}

func checkName(what, name string) error {
	err := setting.Name(name)
	if err == nil && strings.ContainsFunc(name, func(c rune) bool { return !unicode.IsGraphic(c) }) {
		// Characters for the text direction would change how people read the rest of a line.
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

// Phase is how far a machine is in its reboot.
type Phase string

// The phases of a reboot.
const (
	Waiting   Phase = "waiting"   // waits for a slot; has no holder record
	Held      Phase = "held"      // has a slot, runs as usual
	Draining  Phase = "draining"  // moves its work elsewhere
	Updating  Phase = "updating"  // installs packages; no policy releases its slot
	Rebooting Phase = "rebooting" // has asked for the reboot, or is down
	Back      Phase = "back"      // runs under another boot id
	Verifying Phase = "verifying" // checks its health before it releases the slot
)

// The phases of absent machines in [Snapshot.Down]. No stored record has them.
const (
	Silent  Phase = "silent"  // its agent has no status
	Missing Phase = "missing" // and that is not due to the store
)

// phases lists the phases that may follow each phase. The slot may be released
// in any phase. A machine can crash, and so come back, in any phase in which it
// holds a slot. [Slot.Undo] and [Slot.Redo] make the only other changes.
var phases = map[Phase][]Phase{
	Waiting:   {Held},
	Held:      {Draining, Updating, Rebooting, Back},
	Draining:  {Held, Updating, Rebooting, Back},
	Updating:  {Held, Rebooting, Back, Verifying},
	Rebooting: {Held, Back},
	Back:      {Verifying},
	Verifying: {Back},
}
