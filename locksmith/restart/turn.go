package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/agent/presence"
	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// lockInterval is how often lockMachine retries while another process holds the lock.
const lockInterval = 250 * time.Millisecond

// lockMachine prevents other restarts of the group on this machine until the file is closed
// or the process ends. So an existing record of this machine is that of an ended restart.
func (c *Config) lockMachine(ctx context.Context) (*os.File, error) {
	const busy = "another restart of this group is running on this machine"
	for tries := 1; ; tries++ {
		if file, err := c.tryLockMachine(); !errors.Is(err, syscall.EWOULDBLOCK) {
			return file, err
		}
		if tries == 2 { // the agent also takes the lock for a moment, for each recheck
			c.waits(reason.New(reason.Busy, busy))
		}
		if !retry.Sleep(ctx, lockInterval) {
			return nil, c.NoSlot(ctx, busy)
		}
	}
}

// tryLockMachine returns syscall.EWOULDBLOCK if another process holds the lock.
func (c *Config) tryLockMachine() (*os.File, error) {
	if err := os.MkdirAll(c.LockDir, 0o755); err != nil {
		return nil, err
	}
	// Programs that the restart runs do not inherit the lock: Go opens files with O_CLOEXEC.
	file, err := os.OpenFile(c.path(".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := filelock.Try(file); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", file.Name(), err), file.Close())
	}
	return file, nil
}

// pollInterval is how often a waiting machine checks the group even if no slot has changed:
// a machine ahead may have left the queue.
const pollInterval = 10 * time.Second

// blockedInterval is how often a blocked restart asks again.
const blockedInterval = 2 * time.Second

// turn is what a restart holds while it runs.
type turn struct {
	pipeline.Pipeline // has the slots of Group and of Second; their records are as they were granted
	allowShutdown     func()
	verdict           health.Verdict // on the machine, if the limits have needed one
}

func (c *Config) newTurn() *turn {
	t := &turn{Pipeline: pipeline.Pipeline{Request: c.Request, Admission: c.Admission}, allowShutdown: func() {}}
	t.Request.TakenBy, t.Admission.Group = slots.TakenByRestart, c.Group
	return t
}

// examine finds out whether the unit is down before the restart, or the machine's checks keep failing for a period. The unit's own
// check does not count: it may ask for what only the restart brings.
func (c *Config) examine(ctx context.Context, systemd Systemd, period time.Duration) health.Verdict {
	ctx, cancel := context.WithTimeout(ctx, period+c.Deadline)
	defer cancel()
	u, err := systemd.Unit(ctx, c.Unit)
	switch {
	case err != nil:
		return health.MayServe
	case u.HasFailed(), u.AwaitsRestart(), u.IsInactive() && !u.OneShot:
		return health.Down
	case c.Health == nil:
		return health.MayServe
	}
	return health.Examine(ctx, period, c.Health)
}

// wasKept reports whether an earlier restart has kept the slot.
func (t *turn) wasKept() bool { return t.Slot().Record.Phase != slots.Held }

// takeTurn waits for the slots, and then keeps the machine up.
func (c *Config) takeTurn(ctx context.Context) (*turn, error) {
	t := c.newTurn()
	if err := c.awaitTurn(ctx, t); err != nil {
		return nil, err
	}
	if c.Second != nil {
		if err := c.second().awaitTurn(ctx, t); err != nil {
			return nil, errors.Join(err, c.yield(ctx, t))
		}
	}
	if c.Inhibit != nil {
		if release, err := c.Inhibit(ctx); err == nil {
			t.allowShutdown = release
		} else { // not every machine has logind, and the store keeps the agent from rebooting
			c.Report("Cannot block shutdowns during the restart: " + err.Error())
		}
	}
	return t, nil
}

// second returns the configuration for the slot of Second.
func (c *Config) second() *Config {
	f := *c
	f.Group, f.Unit, f.Stage = c.Second, cmp.Or(c.Alias, c.Unit), 0
	where := "group " + c.Second.Name()
	if c.SecondPrefix != "" {
		f.Home, where = "", "prefix "+c.SecondPrefix
	}
	f.Report = func(line string) { c.Report(line + " (" + where + ")") }
	return &f
}

// yield ends a turn without a restart. A slot that an earlier restart kept stays kept.
func (c *Config) yield(ctx context.Context, t *turn) error {
	t.allowShutdown()
	return c.release(ctx, t.Yield)
}

// awaitClearTurn is takeTurn for a moment at which nothing blocks the restart. While it is blocked, it holds no slot: the
// repair may be a restart on another machine.
func (c *Config) awaitClearTurn(ctx context.Context, systemd Systemd) (*turn, error) {
	for reported := ""; ; {
		why, interval := c.WhyBlocked(ctx), blockedInterval
		if len(why) == 0 {
			t, err := c.takeTurn(ctx)
			if errors.Is(err, ErrNoSlot) && reported != "" {
				return nil, fmt.Errorf("%w; before that: %s", err, reported)
			}
			if err != nil {
				return nil, err
			}
			if why = c.confirm(ctx, t, systemd); len(why) == 0 {
				return t, nil
			}
			if t.wasKept() {
				why = append(why, reason.New(reason.Other, "this machine keeps the slot of its last restart"))
			}
			if err := c.yield(ctx, t); err != nil {
				return nil, err
			}
			if rules.Of(why[0].Code) == rules.Limits { // the grant may succeed again, and each one is in the history
				interval = pollInterval
			}
		}
		if why.String() != reported && (reported == "" || ctx.Err() == nil) {
			reported = why.String()
			c.waits(why...)
		}
		if !retry.Sleep(ctx, interval) {
			return nil, c.NoSlot(ctx, reported)
		}
	}
}

func (c *Config) waits(why ...reason.Reason) {
	c.Report("Still waiting: " + reason.List(why).String())
	if c.OnWait != nil {
		c.OnWait(why)
	}
}

// WhyBlocked returns why the unit must not stop now, or nothing.
func (c *Config) WhyBlocked(ctx context.Context) reason.List {
	if why := c.whyBusy(ctx); len(why) > 0 {
		return why
	}
	return c.newTurn().Admit(ctx, time.Now())
}

// Warn gives the objections of the rules that the restart passes to OnWarning.
func (c *Config) Warn(ctx context.Context) {
	if c.OnWarning != nil {
		c.OnWarning(c.newTurn().Warnings(ctx))
	}
}

// confirm is WhyBlocked with the slots.
func (c *Config) confirm(ctx context.Context, t *turn, systemd Systemd) reason.List {
	if why := c.whyBusy(ctx); len(why) > 0 {
		return why
	}
	c.Warn(ctx)
	t.Admission.Examine = func(ctx context.Context) health.Verdict {
		t.verdict = c.examine(ctx, systemd, c.FailingFor)
		return t.verdict
	}
	return t.Confirm(ctx)
}

// whyBusy returns what comes first: other instances of the template, or a shutdown.
func (c *Config) whyBusy(ctx context.Context) reason.List {
	ctx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	switch others, err := c.otherInstances(ctx); {
	case err != nil:
		return reason.List{reason.Of(err, reason.StepFailed)}
	case others != "":
		return reason.List{reason.New(reason.Full, others)}
	case c.IsShuttingDown != nil && c.IsShuttingDown(ctx):
		return reason.List{reason.New(reason.Busy, "this machine shuts down")}
	}
	return nil
}

// awaitTurn takes a slot when it is the machine's turn, or takes over the slot that an earlier
// restart of this unit on this machine kept.
func (c *Config) awaitTurn(ctx context.Context, t *turn) (err error) {
	w, reported := &slots.Waiter{Group: c.Group, Foreign: c.foreign}, ""
	defer w.Unwatch()
	if c.Way == rules.RolloutRestart { // thousands may wait for hours, so they renew their leases as seldom as their agents
		w.Options = &recipes.SessionOptions{TTLSeconds: presence.SessionTTLSeconds}
	}
	hasSlot := false
	for !hasSlot && err == nil && ctx.Err() == nil {
		hasSlot, err = c.poll(ctx, t, w, &reported)
	}
	if !hasSlot && ctx.Err() != nil {
		err = c.NoSlot(ctx, cmp.Or(reported, "the store has not answered"))
	}
	if !hasSlot && w.InDoubt { // a failed attempt may have taken a slot; one that an earlier restart kept stays kept
		err = errors.Join(err, c.release(ctx, func(ctx context.Context) error { return w.Leave(ctx, c.Want()) }))
	}
	if w.Session != nil {
		_ = w.Session.Close() // if the store does not answer, the position in the queue ends with its lease
	}
	return err
}

// poll waits for a change, for at most pollInterval, and then tries to take a slot. If the machine must wait longer, it returns
// neither a slot nor an error. reported is what the machine waits for.
func (c *Config) poll(ctx context.Context, t *turn, w *slots.Waiter, reported *string) (hasSlot bool, _ error) {
	select {
	case err := <-w.Watch(ctx): // it also sends when it has started
		if err != nil {
			return false, err
		}
	case <-time.After(pollInterval):
	case <-ctx.Done():
	}
	if w.Snooze(ctx, c.Want(), time.Now()) || ctx.Err() != nil {
		return false, nil
	}
	err := t.TakeInTurn(ctx, w, c.Want(), time.Now())
	refused, isRefused := errors.AsType[*slots.RefusedError](err)
	if !isRefused && !errors.Is(err, slots.ErrNotQueued) && !storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
		return err == nil, err
	}
	if !isRefused {
		return false, nil
	}
	if why := w.Why(whyNot(c.Group, refused)); why.String() != *reported {
		*reported = why.String()
		c.waits(why)
	}
	return false, nil
}

// Want returns the request for the slot.
func (c *Config) Want() slots.Request {
	want := c.SlotRequest
	want.TakenBy, want.Reason, want.Since = slots.TakenByRestart, "restart of "+c.Unit, cmp.Or(c.Since, time.Now().UTC())
	want.PassesCanaries = c.Treats(rules.Canaries) != rules.Obeys
	return want
}

// isOurs reports whether a record belongs to a restart of this unit on this machine, and
// not on a clone with the same id.
func (c *Config) isOurs(r slots.Record) bool {
	self := machine.Identity{ID: c.ID, Hostname: c.Hostname, BootID: c.BootID, Boots: c.Boots}
	return r.TakenBy == slots.TakenByRestart && r.RestartedUnit() == c.Unit && self.Is(r.Identity())
}

// foreign returns why a slot with this machine's id does not belong to a restart of this
// unit, or "".
func (c *Config) foreign(r slots.Record) string {
	if c.isOurs(r) {
		return ""
	}
	return describe(r) + "; " + r.HowToRelease()
}

// whyNot tells operators why a group has no slot.
func whyNot(g *slots.Group, refused *slots.RefusedError) reason.Reason {
	why := refused.Reason()
	if refused.Kind != slots.RefusedFull {
		return why
	}

	var holders []string
	for _, o := range refused.WaitsFor {
		if o.Slot == nil || o.Group != g.Name() { // it is down for another reason
			return why
		}
		holders = append(holders, describe(*o.Slot))
	}
	slices.Sort(holders)
	why.Detail = cmp.Or(strings.Join(holders, "; "), why.Detail)
	return why
}

func describe(r slots.Record) string {
	return fmt.Sprintf("%s holds the lock (%s)", r.Name(), cmp.Or(r.Failed, r.Note, r.Reason, "taken by hand"))
}
