package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

// lookAgain is how often a waiting machine checks the group even if no slot has changed:
// a machine ahead may have left the queue.
const lookAgain = 10 * time.Second

func (c *Config) awaitTurn(ctx context.Context) (*slots.Slot, error) {
	w := &waiter{Config: c, Waiter: slots.Waiter{Group: c.Group, Foreign: c.foreign}}
	defer w.leaveQueue()
	for ctx.Err() == nil {
		slot, err := w.look(ctx)
		if slot != nil {
			return slot, nil
		}
		if err != nil && ctx.Err() == nil {
			return nil, errors.Join(fmt.Errorf("restart: %w", err), w.leave(ctx))
		}
	}
	return nil, errors.Join(&NotItsTurnError{c.Group.Name(), w.said, ctx.Err()}, w.leave(ctx))
}

type waiter struct {
	*Config
	slots.Waiter
	session *recipes.Session // keeps the place in the queue; nil without one
	said    string           // what it waits for
}

// look tries to take a slot now and after each change, for at most lookAgain. After that
// time it returns neither a slot nor an error.
func (w *waiter) look(ctx context.Context) (*slots.Slot, error) {
	bounded, cancel := context.WithTimeout(ctx, lookAgain)
	defer cancel()
	for s, err := range w.Config.Group.Watch(bounded) {
		if err != nil {
			return nil, err
		}
		slot, err := w.take(ctx)
		if !errors.Is(err, slots.ErrRefused) {
			return slot, err
		}
		if now := whyNot(s, err); now != w.said {
			w.said = now
			w.Report("waits: " + now)
		}
	}
	return nil, nil
}

// take takes a slot if it is the machine's turn, or takes over the slot that an earlier
// restart of this unit on this machine kept. Otherwise it returns [slots.ErrRefused].
func (w *waiter) take(ctx context.Context) (*slots.Slot, error) {
	if w.session == nil || w.session.Valid() != nil {
		w.leaveQueue()
		session, err := recipes.NewSession(ctx, w.Client, nil)
		if err != nil {
			return nil, err
		}
		w.session = session
	}
	slot, err := w.Acquire(ctx, w.session.Lease(), w.want(), time.Now())
	if errors.Is(err, slots.ErrNotQueued) || errors.Is(err, rpctypes.ErrLeaseNotFound) {
		w.leaveQueue()
		return nil, slots.ErrRefused
	}
	return slot, err
}

func (c *Config) want() slots.Record {
	want := c.Record
	want.TakenBy, want.Reason, want.Since = takenBy, c.reason(), time.Now().UTC()
	return want
}

// leaveQueue gives up the place. If the store does not answer, the place ends with its
// lease.
func (w *waiter) leaveQueue() {
	if w.session != nil {
		_ = w.session.Close()
		w.session = nil
	}
}

// leave releases a slot that a failed attempt may have taken. A slot that an earlier
// restart kept stays kept.
func (w *waiter) leave(ctx context.Context) error {
	if !w.InDoubt {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storePatience)
	defer cancel()
	return w.Leave(ctx, w.want())
}

// whyNot tells people why there is no slot. The state is older than the refusal.
func whyNot(s *slots.State, err error) string {
	refused, ok := errors.AsType[*slots.RefusedError](err)
	if ok && (refused.Kind != slots.RefusedFull || len(s.Holders) == 0) {
		return refused.Why
	}
	said := make([]string, len(s.Holders))
	for i, r := range s.Holders {
		said[i] = describe(r)
	}
	slices.Sort(said)
	return strings.Join(said, "; ")
}

func describe(r slots.Record) string {
	return fmt.Sprintf("%s holds the slot: %s", r.Name(), cmp.Or(r.Failed, r.Note, r.Reason, "taken by hand"))
}

// foreign returns why a slot with this machine's id does not belong to a restart of this
// unit, or "".
func (c *Config) foreign(r slots.Record) string {
	if c.isOurs(r) {
		return ""
	}
	return describe(r) + "; " + r.HowToRelease()
}

// Release cleans up after a restart whose process was killed. It releases the slot if the
// restart had not begun. Otherwise the unit may not be healthy: Release keeps the slot,
// records that, and returns why. It does not report a slot that was kept before, and does
// nothing while another restart of the group runs on this machine.
func Release(ctx context.Context, c Config) (kept string, err error) {
	lock, err := tryLockMachine(c.LockDir, c.Group.Name())
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := c.Group.Leave(ctx, c.want()); err != nil {
		return "", fmt.Errorf("restart: %w", err)
	}
	slot, err := c.Group.Find(ctx, c.ID)
	switch {
	case errors.Is(err, slots.ErrNotHeld):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("restart: %w", err)
	case !c.isOurs(slot.Record):
		return "", nil
	case slot.Record.Phase == slots.Held:
		return "", c.giveBack(ctx, slot.Release)
	case slot.Record.Failed != "":
		return "", nil
	}
	kept = fmt.Sprintf("the restart of %s was killed before the unit was healthy", c.Unit)
	return kept, slot.Fail(ctx, kept, time.Now())
}
