package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// recheckTimeout limits one round of checks. The agent and new restarts of the unit wait meanwhile.
const recheckTimeout = time.Minute

// successorWait is how long the slot of a superseded restart may be without a restart before that counts as a failure.
const successorWait = 10 * time.Second

// Host is what a [Recheck] needs from its machine.
type Host interface {
	Systemd
	// LockDir returns Config.LockDir.
	LockDir() string
	// CheckOf returns the check that the machine's files give a unit, or nothing.
	CheckOf(unit string) ([]string, error)
	// Group returns a group of the agent's store. An empty prefix is the agent's.
	Group(prefix, name string) (*slots.Group, error)
}

// Agent is what the agent lends to one step of a [Recheck].
type Agent struct {
	Host
	Candidates handover.Candidates
	StableFor  time.Duration // applies if the restart's period is shorter
	Health     func(context.Context) (instances string, failed error)
	InStore    func(ctx context.Context, exchange func(context.Context) error) error
	// OnHealthy gets Config.Rollout. It is called before the release, because nothing is left to recheck afterwards.
	OnHealthy func(rollout string)
}

// Recheck releases the slots of a failed restart when the unit is healthy after all. It restarts nothing.
type Recheck struct {
	Slot *slots.Slot // as it was last read; nil once it is released
	Note string      // for operators: why the slot is still held

	failure  failure // that the pipeline verifies; zero: none
	pipeline pipeline.Pipeline
	leftAt   time.Time // since when no restart has run, if the record has no failure
}

// HasEnded reports whether a restart is over, and has kept its slot: it has failed, or it was superseded and no newer one has begun.
func HasEnded(h Host, slot *slots.Slot) bool {
	if slot.Record.Failed != "" {
		return true
	}
	c, err := Agent{Host: h}.configOf(slot)
	if err == nil {
		_, err = c.readFailure(slot)
	}
	return err == nil
}

// Covers reports whether the slot is the one of Config.Second that r releases too.
func (r *Recheck) Covers(slot *slots.Slot) bool { return r.failure.Second == grantOf("", slot) }

// Step runs the checks once, and releases the slots if the checks have passed for the stable period. It can be
// repeated after an error. It asks the store only to release, and to change Record.Rechecking.
func (r *Recheck) Step(ctx context.Context, a Agent, now time.Time) error {
	c, err := a.configOf(r.Slot)
	if err != nil {
		return err
	}
	lock, err := c.tryLockMachine()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		*r = Recheck{Slot: r.Slot}
		return nil
	}
	if err != nil {
		return r.refuse(ctx, a, err)
	}
	defer lock.Close()
	if r.Slot.Record.Failed == "" {
		return r.awaitSuccessor(ctx, a, now)
	}

	checking, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	if err := r.load(checking, a, c, now); err != nil {
		return r.refuse(ctx, a, err)
	}
	result, err := r.pipeline.Verify(checking, pipeline.Checks{
		Periods: health.Periods{StableFor: max(r.failure.StableFor, a.StableFor)},
		Machine: func(ctx context.Context) (string, error) { return r.check(ctx, a, c) },
	}, now)
	if err != nil {
		return r.refuse(ctx, a, fmt.Errorf("the checks did not finish within %v", human.Duration(recheckTimeout)))
	}
	r.Note = fmt.Sprintf("the agent releases the slot of %s when the checks pass", c.Unit)
	if result.State != health.Healthy {
		r.Note += ": " + result.Why.String()
		return r.setRechecking(ctx, a, true)
	}
	return a.InStore(ctx, func(ctx context.Context) error { return r.release(ctx, a, c, now) })
}

// awaitSuccessor records a failure if the newer restart does not come, for example because its settings are wrong.
func (r *Recheck) awaitSuccessor(ctx context.Context, a Agent, now time.Time) error {
	if r.leftAt.IsZero() || !HasEnded(a, r.Slot) {
		r.leftAt = now
	}
	if now.Sub(r.leftAt) < successorWait {
		return nil
	}

	why := fmt.Sprintf("the restart of %s was interrupted for a newer one, which has not begun", r.Slot.Record.RestartedUnit())
	return slots.UnlessEnded(a.InStore(ctx, func(ctx context.Context) error {
		if current, err := r.Slot.Verify(ctx); err != nil || current.Failed != "" { // it may have come, and failed
			return err
		}
		return r.Slot.Fail(ctx, why, now)
	}))
}

// configOf returns as much of a slot's restart as its lock needs.
func (a Agent) configOf(slot *slots.Slot) (*Config, error) {
	group, err := a.Group("", slot.Record.Group)
	return &Config{Group: group, LockDir: a.LockDir()}, err
}

// load adds the unit and its check to c. An error says why passing checks would not prove that the restart has worked.
func (r *Recheck) load(ctx context.Context, a Agent, c *Config, now time.Time) error {
	f, err := c.readFailure(r.Slot)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("it does not know the checks of that restart")
	}
	if err != nil {
		return err
	}
	if f != r.failure {
		r.failure = f
		r.pipeline.BeginVerifying("the restart", now, true)
	}
	c.Unit = f.Unit
	c.Admission.Candidates = a.Candidates
	if c.Check, err = a.CheckOf(cmp.Or(f.Alias, f.Unit)); err != nil {
		return err
	}
	if f.CheckDigest != "" && f.CheckDigest != digestOf(c.Check) {
		return errors.New("the restart had a check that is not the unit's check in /etc/locksmith")
	}
	switch u, err := a.Unit(ctx, f.Unit); {
	case err != nil:
		return fmt.Errorf("status of %s: %w", f.Unit, err)
	case u.OneShot && !u.IsActive(): // systemctl reset-failed makes it look as if it had succeeded
		return errors.New("the unit is a oneshot that is not active")
	case u.IsActive() && u.Invocation == f.Invocation:
		return errNotRestarted
	}
	return c.CheckLeadership(ctx)
}

var errNotRestarted = errors.New("the unit has not been restarted")

// check runs all checks once. instances changes when the unit, or one that the machine checks, is started again.
func (r *Recheck) check(ctx context.Context, a Agent, c *Config) (instances string, failed error) {
	unit := unitWatch{systemd: a, name: c.Unit}
	if err := unit.look(ctx); err != nil {
		return "", err
	}
	if unit.invocation == r.failure.Invocation {
		return "", errNotRestarted
	}
	if instances, failed = a.Health(ctx); failed != nil {
		return "", failed
	}
	if err := c.check(ctx); err != nil {
		return "", err
	}
	return instances + unit.invocation, unit.look(ctx) // it may have died during the checks
}

// refuse tells operators that the slot needs them. The stable period begins again when the cause is gone.
func (r *Recheck) refuse(ctx context.Context, a Agent, cause error) error {
	r.failure = failure{}
	r.Note = fmt.Sprintf("the agent will not release the slot of %s: %v; repair the unit, and run the restart there again",
		r.Slot.Record.RestartedUnit(), cause)
	return r.setRechecking(ctx, a, false)
}

func (r *Recheck) setRechecking(ctx context.Context, a Agent, isRechecking bool) error {
	if r.Slot.Record.Rechecking == isRechecking {
		return nil
	}
	err := a.InStore(ctx, func(ctx context.Context) error { return r.Slot.SetRechecking(ctx, isRechecking) })
	if err == nil {
		written := *r.Slot
		written.Record.Rechecking = isRechecking
		r.Slot = &written
	}
	return slots.UnlessEnded(err)
}

// release ends the slots of a verified unit, unless a restart with a slot of another group runs on the machine.
func (r *Recheck) release(ctx context.Context, a Agent, c *Config, now time.Time) error {
	held, err := c.Group.FindAll(ctx, r.Slot.Record.ID)
	if err != nil {
		return err
	}
	r.pipeline.Drop()
	if err := r.holdSecond(ctx, a); err != nil { // first: the agent finds that slot only through the other one
		return err
	}
	for _, slot := range held {
		switch {
		case grantOf("", slot) == r.failure.Slot:
			r.pipeline.Hold(slot)
		case slot.Record.TakenBy == slots.TakenByRestart && a.mayRun(slot):
			r.failure = failure{}
			return nil
		}
	}
	a.OnHealthy(r.failure.Rollout)
	if err := slots.UnlessEnded(r.pipeline.Release(ctx, now)); err != nil {
		return err
	}
	r.Slot = nil
	r.Note = ""
	return nil
}

// holdSecond adds the slot of Config.Second to the pipeline, if the machine still has that.
func (r *Recheck) holdSecond(ctx context.Context, a Agent) error {
	second := r.failure.Second
	if second.Group == "" {
		return nil
	}
	group, err := a.Group(second.Prefix, second.Group)
	if err != nil {
		return err
	}
	slot, err := group.Find(ctx, r.Slot.Record.ID)
	if err == nil && grantOf(second.Prefix, slot) == second {
		r.pipeline.Hold(slot)
	}
	return slots.UnlessEnded(err)
}

// mayRun reports whether the restart of a slot may be running on this machine.
func (a Agent) mayRun(slot *slots.Slot) bool {
	c, err := a.configOf(slot)
	if err != nil {
		return true
	}
	lock, err := c.tryLockMachine()
	if err != nil {
		return true
	}
	_ = lock.Close() // nothing was written
	return false
}
