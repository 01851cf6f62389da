// Package restart restarts a unit of systemd on one machine after another.
//
// A restart has four states:
//
//	         a slot is free          the record says so         the job is done, and the
//	waiting ───────────────► held ───────────────► restarting   unit stays well ► slot released
//	   │                      │                        │
//	   ▼ given up             ▼ given up               ▼ failed, unknown or interrupted
//	no slot               slot released           slot KEPT, the record says why
//
// A crash of this program or of the machine does not release the slot. The machine keeps it
// unless the unit is known to be healthy. So a bad release stops at the first machine, and
// the others report who holds the slot and why. The slot becomes free when another restart
// of the unit on the same machine succeeds, when the machine's agent finds the unit healthy
// after all (see [Recheck]), or when an operator releases it.
//
// A restart that is interrupted for the sake of a newer one has not failed. It leaves its slot as it is, and the newer one
// takes the slot over.
package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// storeTimeout limits how long a restart that is over tries to record its result or to
// release its slot. It is less than a unit's usual stop timeout.
const storeTimeout = time.Minute

// Systemd is what a restart needs from the service manager: a [systemd.Manager], or a
// simulation.
type Systemd interface {
	Restart(ctx context.Context, unit string) error
	Unit(ctx context.Context, unit string) (systemd.Unit, error)
}

// Config describes one restart of one unit. Zone, Home, Member, Check and the fields after
// Report are optional.
type Config struct {
	// Request has the unit by its full name, and the machine. Member is set if the restart takes that member down.
	admission.Request

	Group     *slots.Group      // whose slots are used; unitname.Group returns the default
	Boots     []string          // earlier boot ids of the machine, as far as they are known
	LockDir   string            // directory for lock files, which keep restarts on one machine apart; created if needed
	Wait      time.Duration     // longest wait for a slot
	StableFor time.Duration     // how long the unit must stay active
	Deadline  time.Duration     // limit for the restart and until the unit is stable; above StableFor
	Check     []string          // program and arguments that must exit with 0 at the end; empty: no check
	Report    func(line string) // gets the progress for operators, one line per call

	// WaitBegan is when Wait began to run, if that was before Run.
	WaitBegan time.Time
	// Admission has the rules of the machine. The restart waits until it is admitted, within Wait.
	Admission admission.Controller
	// OnlyIfRunning leaves a unit alone that somebody has stopped, as systemctl try-restart does.
	OnlyIfRunning bool
	// OnWait gets what the restart waits for, when that changes.
	OnWait func(reason.List)
	// OnWarning gets the objections of the rules that the restart passes.
	OnWarning func(reason.List)
	// Proceed comes last, with the slots, and must call confirm. After an error nothing is restarted.
	Proceed func(ctx context.Context, confirm func(context.Context) reason.List) error
	// Health runs the checks of the machine, which must pass for StableFor.
	Health func(context.Context) (instances string, failed error)
	// FailingFor is for how long Health must show an outage before the machine counts as out of service.
	FailingFor time.Duration
	// GapEnd is when the agent that asks for the restart last found the store away, full or restored.
	GapEnd time.Time
	// IsShuttingDown reports whether the machine is known to shut down.
	IsShuttingDown func(context.Context) bool
	// IsSuperseded reports whether a newer restart of the unit is known to follow this one on the machine.
	IsSuperseded func(context.Context) bool
	// Inhibit keeps the machine from shutting down until release is called.
	Inhibit func(context.Context) (release func(), err error)
	// Template is the group of the unit's template, whose instances take turns.
	Template *slots.Group
	// Alias is the name by which the unit was asked for, if that is not its own. See [Config.Resolve].
	Alias string
	// Second is the group in which other machines may take their turns for the same restart, if that is not Group.
	// The restart holds a slot in both. See [Site.AddSecond].
	Second *slots.Group
	// SecondPrefix is the prefix of Second, if that is not the one of Group.
	SecondPrefix string
	// Rollout is the ID of the rollout that asks for the restart.
	Rollout string
}

var (
	// ErrNoSlot says that no slot became free in time. Nothing was restarted.
	ErrNoSlot = errors.New("no slot")
	// ErrNoUnit says that the unit cannot be restarted as it is, for example because systemd has not loaded it.
	ErrNoUnit = errors.New("cannot restart")
	// ErrStopped says that the unit was left alone: see Config.OnlyIfRunning.
	ErrStopped = errors.New("the unit is not running")
	// ErrKept says that the unit may not be healthy. The machine keeps its slot.
	ErrKept = errors.New("keeps the restart lock")
	// ErrSuperseded says that the restart was interrupted, and that a newer one goes on in its place.
	ErrSuperseded = errors.New("superseded by a newer restart")
)

// LockName is what messages call the slot of the restart. It names the group only if that is not the unit's own.
func (c *Config) LockName() string { return "the restart lock" + c.inGroup() }

func (c *Config) inGroup() string {
	if c.Group.Name() == unitname.Group(c.Unit) {
		return ""
	}
	return " of group " + c.Group.Name()
}

// WithinWait returns a context that ends when the restart has waited for as long as it may.
func (c *Config) WithinWait(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithDeadlineCause(ctx, cmp.Or(c.WaitBegan, time.Now()).Add(c.Wait), human.TimeoutError(c.Wait))
}

// NoSlot returns the [ErrNoSlot] of a wait whose context has ended. obstacle says what the restart has waited for.
func (c *Config) NoSlot(ctx context.Context, obstacle string) error {
	ended := "interrupted while"
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		ended = context.Cause(ctx).Error()
	}
	return &noSlotError{text: ended + " waiting for " + c.LockName() + ": " + obstacle, cause: ctx.Err()}
}

type noSlotError struct {
	text  string
	cause error
}

func (e *noSlotError) Error() string   { return e.text }
func (e *noSlotError) Unwrap() []error { return []error{ErrNoSlot, e.cause} }

func (c *Config) kept(because error) error {
	_ = os.Chtimes(c.path(".lock"), time.Time{}, time.Now()) // for LastKept; it only makes the agent look at the slot
	return fmt.Errorf("%w; %s %w%s", because, c.Name(), ErrKept, c.inGroup())
}

// Run waits for a slot, restarts the unit, watches it, and releases the slot. The error
// is [ErrNoSlot], [ErrStandby], [ErrKept] or [ErrSuperseded]; after any other error nothing was restarted
// and no slot is held. If ctx ends after the restart has begun, the machine keeps its slot.
func Run(ctx context.Context, c Config, systemd Systemd) error {
	if err := c.CheckUnit(ctx, systemd); err != nil {
		return err
	}
	waiting, cancel := c.WithinWait(ctx)
	defer cancel()
	lock, err := c.lockMachine(waiting)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err = c.CheckLeadership(ctx); err == nil {
		err = c.run(ctx, waiting, systemd)
	}
	if errors.Is(err, ErrStandby) {
		return c.standBy(ctx)
	}
	return err
}

// run is Run with the lock of the machine. waiting limits the wait for the slots. After [ErrStandby] they may still be held.
func (c *Config) run(ctx, waiting context.Context, systemd Systemd) error {
	c.Group.Continuity().Inherit(c.GapEnd)
	t, err := c.awaitClearTurn(waiting, systemd)
	if err != nil {
		return err
	}
	if err := c.lastCheck(ctx, t, systemd); err != nil {
		return errors.Join(err, c.yield(ctx, t))
	}
	defer t.allowShutdown()
	return c.begin(ctx, t, systemd)
}

// lastCheck returns why the unit must not be restarted although it is its turn. Only then does a stopped unit tell that
// somebody wants it so: before, a drain may have stopped it.
func (c *Config) lastCheck(ctx context.Context, t *turn, systemd Systemd) error {
	if err := c.CheckLeadership(ctx); err != nil {
		return err
	}
	if c.OnlyIfRunning && !t.wasKept() {
		u, err := systemd.Unit(ctx, c.Unit)
		if err != nil {
			return fmt.Errorf("status of %s: %w", c.Unit, err)
		}
		if !u.OneShot && (u.IsInactive() || u.IsDeactivating()) {
			return c.leaveStopped(ctx)
		}
	}
	if c.Proceed == nil {
		return nil
	}
	own := t.Pipeline // confirm may run in another goroutine, which must not wait for FailingFor
	earlier := t.verdict
	own.Admission.Examine = func(ctx context.Context) health.Verdict { return min(earlier, c.examine(ctx, systemd, 0)) }
	return c.Proceed(ctx, own.Confirm)
}

// leaveStopped returns [ErrStopped], unless the machine is out of service. Then only a person knows who has stopped the unit.
func (c *Config) leaveStopped(ctx context.Context) error {
	switch isRepair, err := c.Group.IsRepair(ctx, c.Want()); {
	case err != nil:
		return err
	case isRepair:
		return fmt.Errorf("%w %s: it is stopped on a machine that is not healthy; to start it, run there: systemctl restart %s",
			ErrNoUnit, c.Unit, input.ShellWord("lock-restart@"+strings.TrimSuffix(c.Unit, ".service")))
	}
	return ErrStopped
}

// CheckUnit returns [ErrNoUnit] if the unit cannot be restarted, and another error if that is unknown.
func (c *Config) CheckUnit(ctx context.Context, systemd Systemd) error {
	if TemplateOf(c.Unit) == c.Unit {
		return fmt.Errorf("%w %s: it is a template; name an instance after the @", ErrNoUnit, c.Unit)
	}
	st, err := systemd.Unit(ctx, c.Unit)
	switch {
	case err != nil:
		return fmt.Errorf("status of %s: %w", c.Unit, err)
	case !st.Load.IsLoaded():
		return fmt.Errorf("%w %s: systemd reports %s", ErrNoUnit, c.Unit, st.Load)
	case st.ID != "" && st.ID != c.Unit: // the limits and the quorum go by the name
		return fmt.Errorf("%s is an alias of %s: try again", c.Unit, st.ID)
	}
	return nil
}

// begin restarts the unit, and releases the slots if the unit is healthy. It writes the
// records first, so a machine that has lost a slot restarts nothing.
func (c *Config) begin(ctx context.Context, t *turn, systemd Systemd) error {
	err := c.supersedeFailure(t.Slot())
	if err == nil {
		err = t.Record(ctx, slots.Rebooting, c.progressNote())
	}
	switch before := &t.Slot().Record; {
	case err == nil:
	case t.wasKept():
		return c.kept(fmt.Errorf("%w; before that: %s", err, cmp.Or(before.Failed, before.Note)))
	default:
		return errors.Join(err, c.yield(ctx, t))
	}
	switch before, err := c.restartUnit(ctx, t, systemd); {
	case errors.Is(err, ErrStandby):
		return err
	case err != nil && c.WasSuperseded(ctx):
		return c.leaveToSuccessor(ctx, t, before)
	case err != nil:
		return c.keep(ctx, t, before, err)
	}
	err = c.release(ctx, func(ctx context.Context) error { return t.Release(ctx, time.Now()) })
	if err != nil {
		return c.kept(fmt.Errorf("%s is healthy, but its slot was not released: %w", c.Unit, err))
	}
	c.Report(c.Unit + " is healthy")
	return nil
}

// restartUnit restarts the unit and watches it. Without an error it is healthy. before is its earlier state.
func (c *Config) restartUnit(ctx context.Context, t *turn, systemd Systemd) (before systemd.Unit, err error) {
	c.Report("Restarting " + c.Unit)
	bounded, cancel := human.WithTimeout(ctx, c.Deadline)
	defer cancel()
	if u, err := systemd.Unit(bounded, c.Unit); err == nil { // without it, a skipped start may count as a failure
		before = u
	}
	t.Touch()
	err = systemd.Restart(bounded, c.Unit)
	if err == nil {
		c.reportChecking()
		err = c.awaitHealthy(bounded, t, systemd)
	}
	if err != nil && c.hasMoved(bounded, systemd, before) {
		return before, ErrStandby
	}
	if err != nil && ctx.Err() != nil {
		return before, fmt.Errorf("interrupted before %s was healthy: %w", c.Unit, err)
	}
	return before, err
}

// WasSuperseded reports whether ctx has ended for the sake of a newer restart.
func (c *Config) WasSuperseded(ctx context.Context) bool {
	return ctx.Err() != nil && c.isSuperseded(context.WithoutCancel(ctx))
}

func (c *Config) isSuperseded(ctx context.Context) bool {
	return c.IsSuperseded != nil && c.IsSuperseded(ctx)
}

// leaveToSuccessor keeps the slot without a failure, which would count for the circuit breaker and call an operator.
func (c *Config) leaveToSuccessor(ctx context.Context, t *turn, before systemd.Unit) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout)
	defer cancel()
	_ = c.saveFailure(ctx, t.Slot(), before) // the agent needs it only if the successor never begins
	return ErrSuperseded
}

func (c *Config) keep(ctx context.Context, t *turn, before systemd.Unit, why error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	err := t.Fail(ctx, why.Error(), time.Now())
	if errors.Is(err, slots.ErrNotHeld) {
		return fmt.Errorf("%w; somebody had released the restart lock", why)
	}
	if err != nil { // the record still says that the restart is in progress, so no other machine continues
		return c.kept(fmt.Errorf("%w (not recorded: %v)", why, err))
	}
	if err := c.saveFailure(ctx, t.Slot(), before); err != nil {
		c.Report("No agent will release the restart lock: " + err.Error())
	}
	return c.kept(why)
}

// release releases the slot even if ctx has ended. It succeeds if somebody else has
// released the slot.
func (c *Config) release(ctx context.Context, release func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	err := release(ctx)
	if errors.Is(err, slots.ErrNotHeld) {
		c.Report("Somebody had released the restart lock already")
		return nil
	}
	return err
}

func (c *Config) progressNote() string { return "restarts " + c.Unit }

// Release cleans up after a restart whose process was killed. It releases the slot if the
// restart had not begun. Otherwise the unit may not be healthy: Release keeps the slot,
// records that, and returns [ErrKept]. It does not report a slot that was kept before or that a newer restart takes over,
// and does nothing while another restart of the group runs on this machine.
func Release(ctx context.Context, c Config) error {
	lock, err := c.tryLockMachine()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Close()
	err = c.cleanUp(ctx)
	if c.Second != nil {
		if failed := c.second().cleanUp(ctx); err == nil {
			return failed
		}
	}
	return err
}

func (c *Config) cleanUp(ctx context.Context) error {
	if err := c.Group.Leave(ctx, c.Want()); err != nil {
		return err
	}
	slot, err := c.Group.Find(ctx, c.ID)
	switch {
	case err != nil:
		return slots.UnlessEnded(err)
	case !c.isOurs(slot.Record):
		return nil
	case slot.Record.Phase == slots.Held:
		return c.release(ctx, slot.Release)
	case slot.Record.Failed != "", c.isSuperseded(ctx):
		return nil
	}
	why := fmt.Errorf("the restart of %s was killed before the unit was healthy", c.Unit)
	_ = slot.Fail(ctx, why.Error(), time.Now()) // otherwise the record says that the restart is in progress
	return c.kept(why)
}
