package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/cmd/internal/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
	"github.com/coordd/coordd/recipes"
)

const (
	storeTimeout = 10 * time.Second // of one exchange with the store; then the agent retries the step
	checkTimeout = 5 * time.Minute  // of one check of the machine: all triggers in sequence, or blockers, sessions or health checks
)

// Machine is what an agent needs from its machine: a [host.Host] or a simulation. All calls
// end soon after ctx does.
type Machine interface {
	BootID(ctx context.Context) (string, error)        // differs after every boot and every soft reboot
	Uptime(ctx context.Context) (time.Duration, error) // since the current boot began
	Member(ctx context.Context) (string, error)        // name in the store's cluster, "" if the machine is not a member
	Running(ctx context.Context) host.Release          // kernel and operating system

	Wanted(ctx context.Context) (requests []host.Request, err error) // for a reboot; they are valid even with an error
	Blocks(ctx context.Context) []host.Reason                        // what forbids a reboot now

	Sessions(ctx context.Context) ([]bus.Session, error)      // of logged-in users
	Warn(ctx context.Context, why string, at time.Time) error // tells logged-in users when the machine reboots
	Unwarn(ctx context.Context, at time.Time) error           // cancels the warning of a reboot at that time

	// The placeholder is a scheduled shutdown that never happens. shutdown -c removes it.
	SetPlaceholder(ctx context.Context) error
	HasPlaceholder(ctx context.Context) (bool, error)
	RemovePlaceholder(ctx context.Context) error

	// Hooks runs the programs before or after a reboot, each only if proceed is nil or returns nil.
	Hooks(ctx context.Context, side string, variables map[string]string, proceed func() error) error
	Health(ctx context.Context) (instances string, failed error) // runs the checks once

	// Reboot requests the reboot. nil means that the machine goes down,
	// [bus.ErrUncertain] that it may, and any other error that it does not.
	Reboot(ctx context.Context) error
	GoingDown(ctx context.Context) (bool, error)                // whether a shutdown is in progress
	OtherShutdown(ctx context.Context) (note string, err error) // that another program has scheduled
}

// Config describes an agent and its machine.
type Config struct {
	Settings *config.Config
	Group    *slots.Group   // nil: the machine reboots without a slot
	Rollouts *rollout.Store // of the group's store; nil: the agent follows none
	Units    Units          // for rollouts
	Machine  Machine
	Schedule *window.Schedule
	StateDir host.StateDir
	Log      *slog.Logger
	Metrics  *Metrics

	Self    slots.Record // the machine: ID, Hostname, Zone, Stage and Priority
	Notes   []string     // for operators, in every status
	Version string       // of the program, for operators
	Boots   []string     // earlier boot ids of the machine that other programs have saved

	// ChecksGroupName makes the agent refuse a new group whose name looks like a mistake, see [slots.Group.CheckName].
	ChecksGroupName bool

	// Changed, if not nil, signals that Machine.Wanted may have a new answer.
	Changed <-chan struct{}
	// Latest, if not nil, returns the configuration for the next step, see reload.go. inUse is the group that the agent
	// uses now: its client must stay open.
	Latest func(inUse *slots.Group) *Config
	// OnStatus, if not nil, gets the status before each step and each sleep. Unless the agent
	// hangs, it calls Tell again within the given time.
	OnStatus func(s slots.Status, within time.Duration)
}

// Agent is the state machine of one machine. Only one goroutine may use it.
type Agent struct {
	Config
	state   State
	since   time.Time    // when the state was entered
	bootID  string       // of the current boot; set in Starting
	isFirst bool         // no earlier agent has run in this boot; set in Starting
	running host.Release // in the current boot; set in Starting

	wanted      string          // why a reboot is requested, for operators; "": it is not
	requests    string          // the reasons of the triggers, joined by "; "
	decided     bool            // wanted is known: the triggers have answered, or the machine has rebooted
	undone      undoneDrains    // for the current requests
	wantedSince time.Time       // since when a reboot is requested
	handled     handledRequests // requests that the last reboot completed
	opens       time.Time       // when the closed window opens
	why         []string        // what keeps the agent in its state
	stepError   string          // why the last step failed; "": it did not fail

	groupName       groupName      // see groupname.go
	groupSchedule   slots.Schedule // see schedule.go
	groupScheduleAt time.Time      // when it was read

	member     string    // name of the store's member on this machine, "" if there is none
	reportedAt time.Time // when the store last confirmed the status
	memberAt   time.Time // when the store last confirmed member

	waiter slots.Waiter      // has the status and the position in the queue
	claim  string            // of the last slot that the agent requested, see slots.Record; "": none
	warned map[string]string // the last error by the message of its warning

	follower   follower // see follow.go
	isVerified bool     // the health checks have passed in this boot

	persisted persistedState // see persist.go
	compared  time.Time      // when the agent last compared the machine with the store
	foreign   string         // who else has a slot with the machine's id
	scheduled string         // the shutdown that another program has scheduled
	fellBack  string         // why the last reboot has missed its purpose; "": it has not

	slot       *slots.Slot   // from Holding to GivingUp, in Verifying and Failed; nil without a group
	attempt                  // to reboot, from Holding on
	over       bool          // in Gone: the agent cannot notice a cancellation, so Run ends
	until      time.Time     // in Asked and BackingOff: end of the state
	failure    error         // in Asked and GivingUp: why the attempt failed
	afterAbort State         // in GivingUp: the next state
	health     healthTracker // in Verifying and Failed
	returns    bool          // in Verifying and Failed: the machine has rebooted
}

type attempt struct {
	grace    gracePeriod
	drained  bool // programs before the reboot have run
	recorded bool // the state directory says that the machine reboots
	checked  bool // in Rebooting: the last check found nothing against the reboot
	asked    bool // logind was asked
	leaving  bool // in Gone: logind has confirmed the shutdown
}

// sessionTTLSeconds is how long after the last contact with the store an agent counts as alive
// and keeps its position in the queue.
const sessionTTLSeconds = 60

// New returns an agent in state Starting.
func New(c Config) *Agent {
	a := &Agent{Config: c, warned: map[string]string{}}
	a.waiter, a.follower.wake = a.newWaiter(), make(chan struct{}, 1)
	return a
}

func (a *Agent) newWaiter() slots.Waiter {
	return slots.Waiter{Group: a.Group, Foreign: a.foreignInQueue, Options: &recipes.SessionOptions{TTLSeconds: sessionTTLSeconds, Identity: a.Self.ID}}
}

// State returns the current state.
func (a *Agent) State() State { return a.state }

// Step executes one step of the current state. idle is how long the agent may then sleep,
// unless a slot becomes free or a trigger signals a change; 0 is no sleep. After an error
// the state is unchanged, and the step can be retried.
func (a *Agent) Step(ctx context.Context, now time.Time) (idle time.Duration, err error) {
	defer func() {
		if err == nil {
			a.stepError = ""
		} else if ctx.Err() == nil {
			a.stepError = err.Error()
		}
	}()
	a.follow(ctx, now)
	clock := clockFrom(now)
	defer func() { a.trackReboots(ctx, clock()) }()
	switch a.state {
	case Starting:
		if err = a.start(ctx, now); err == nil {
			a.removeLastReboot()
		}
		return 0, err
	case Idle, Closed, Blocked, Queued, BackingOff:
		if moved, err := a.reconcile(ctx, now); moved || err != nil {
			return 0, err
		}
	}
	switch a.state {
	case Idle, Closed, Blocked, Queued:
		return a.wait(ctx, now)
	case Holding:
		return a.hold(ctx, now)
	case Draining:
		return 0, a.drain(ctx, now)
	case Rebooting:
		return a.reboot(ctx, now)
	case Asked, Gone:
		return a.goDown(ctx, now)
	case Verifying, Failed:
		return a.verify(ctx, now)
	case GivingUp:
		return 0, a.giveUp(ctx, now)
	}
	return a.backOff(ctx, now)
}

// stepTimeout returns how long the step of the current state, with the report of the status
// after it, may take. A watchdog treats a longer step as a hang.
func (a *Agent) stepTimeout() time.Duration {
	const checks, exchanges = 2, 23 // per step, at most: see reconcile and wait
	d := checks*checkTimeout + exchanges*storeTimeout
	if a.follows() { // the same again: see follow
		d *= 2
	}
	switch a.state {
	case Draining, Rebooting, Verifying, Failed, GivingUp:
		d += a.callTimeout()
	}
	return d
}

// callTimeout is the limit for all hooks of one side, and for logind, which uses its timeout twice.
func (a *Agent) callTimeout() time.Duration {
	hooks := &a.Settings.Hooks
	const brakes = 3 * storeTimeout // before each program
	programs := time.Duration(max(len(a.Settings.HooksOf("before")), len(a.Settings.HooksOf("after")))) * (hooks.Timeout + brakes)
	return max(programs, 2*a.Settings.Reboot.Timeout) + time.Minute
}

// transition changes the state. why tells operators what the machine waits for in the new state.
func (a *Agent) transition(next State, now time.Time, why ...string) {
	if !slices.Contains(states[a.state].next, next) {
		panic(fmt.Sprintf("agent: %s cannot become %s", a.state, next))
	}
	args := []any{"state", next.String(), "was", a.state.String()}
	if a.slot != nil {
		args = append(args, "fence", a.slot.Fence())
	}
	if a.wanted != "" {
		args = append(args, "wanted", a.wanted)
	}
	if len(why) > 0 {
		args = append(args, "why", strings.Join(why, "; "))
	}
	a.Log.Info(next.String(), args...)
	a.Metrics.became(a.state, next, a.slot != nil)
	a.state, a.since, a.why = next, now, why
}

// waits records what keeps the agent in its state, and logs it when it changes.
func (a *Agent) waits(why ...string) {
	if !slices.Equal(why, a.why) {
		a.Log.Info("waits", "state", a.state.String(), "why", strings.Join(why, "; "))
	}
	a.why = why
}

// warn logs an error after which the agent continues. It logs a lasting one only once; nil ends it.
func (a *Agent) warn(message string, err error) {
	if err != nil && err.Error() != a.warned[message] {
		a.Log.Warn(message, "error", err)
	}
	a.warned[message] = fmt.Sprint(err)
}

// inStore runs one exchange with the store. Without a group it does nothing.
func (a *Agent) inStore(ctx context.Context, exchange func(ctx context.Context) error) error {
	if a.Group == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := exchange(ctx)
	if err == nil || errors.Is(err, slots.ErrNotHeld) || errors.Is(err, slots.ErrRefused) || errors.Is(err, slots.ErrNotQueued) {
		a.Metrics.lastContact.SetToCurrentTime()
	}
	return err
}

// onSlot is inStore for the machine's slot. Without a slot it does nothing.
func (a *Agent) onSlot(ctx context.Context, exchange func(ctx context.Context) error) error {
	if a.slot == nil {
		return nil
	}
	return a.inStore(ctx, exchange)
}

// record writes a phase of this grant under the current boot id.
func (a *Agent) record(ctx context.Context, phase slots.Phase, note string) error {
	return a.onSlot(ctx, func(ctx context.Context) error { return a.slot.SetPhase(ctx, phase, a.bootID, note) })
}

// runHooks runs the programs of one side, "before" or "after" the reboot.
func (a *Agent) runHooks(ctx context.Context, side string, proceed func() error) error {
	variables := map[string]string{
		"MACHINE_ID": a.Self.ID, "HOSTNAME": a.Self.Hostname, "ZONE": a.Self.Zone, "REASON": a.wanted, "BOOT_ID": a.bootID,
		"REBOOTED": strconv.FormatBool(a.persisted.Drained != a.bootID), // the machine has been down since the programs before ran
		"GROUP":    "", "FENCE": "0",
	}
	if a.slot != nil {
		variables["GROUP"], variables["FENCE"] = a.Group.Name(), strconv.FormatInt(a.slot.Fence(), 10)
	}
	ctx, cancel := context.WithTimeout(ctx, a.callTimeout())
	defer cancel()
	return a.Machine.Hooks(ctx, side, variables, proceed)
}
