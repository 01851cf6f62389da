package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/locksmith/slots"
)

// lockInterval is how often lockMachine retries while another process holds the lock.
const lockInterval = 250 * time.Millisecond

// lockMachine prevents other restarts of the group on this machine until the file is closed
// or the process ends. So an existing record of this machine is that of an ended restart.
func (c *Config) lockMachine(ctx context.Context) (*os.File, error) {
	for {
		if file, err := c.tryLockMachine(); !errors.Is(err, syscall.EWOULDBLOCK) {
			return file, err
		}
		select {
		case <-time.After(lockInterval):
		case <-ctx.Done():
			return nil, c.noSlot(ctx, "another restart of this group is running on this machine")
		}
	}
}

// tryLockMachine returns syscall.EWOULDBLOCK if another process holds the lock.
func (c *Config) tryLockMachine() (*os.File, error) {
	if err := os.MkdirAll(c.LockDir, 0o755); err != nil {
		return nil, err
	}
	// Programs that the restart runs do not inherit the lock: Go opens files with O_CLOEXEC.
	file, err := os.OpenFile(filepath.Join(c.LockDir, "restart-"+url.QueryEscape(c.Group.Name())+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := host.TryLock(file); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", file.Name(), err), file.Close())
	}
	return file, nil
}

// pollInterval is how often a waiting machine checks the group even if no slot has changed:
// a machine ahead may have left the queue.
const pollInterval = 10 * time.Second

// blockedInterval is how often a blocked restart asks again.
const blockedInterval = 2 * time.Second

// awaitClearTurn is awaitTurn for a moment at which nothing blocks the restart. While it is blocked, it holds no slot: the
// repair may be a restart on another machine.
func (c *Config) awaitClearTurn(ctx context.Context) (*slots.Slot, error) {
	for reported := ""; ; {
		why := c.blocked(ctx)
		if why == "" {
			slot, err := c.awaitTurn(ctx)
			if errors.Is(err, ErrNoSlot) && reported != "" {
				return nil, fmt.Errorf("%w; before that: %s", err, reported)
			}
			if err != nil || slot.Record.Phase != slots.Held { // one that an earlier restart kept came at once, and stays kept
				return slot, err
			}
			why = c.blocked(ctx)
			if why == "" {
				return slot, nil
			}
			if err := c.release(ctx, slot.Release); err != nil {
				return nil, err
			}
		}
		if why != reported && (reported == "" || ctx.Err() == nil) {
			reported = why
			c.Report("waits: " + why)
		}
		select {
		case <-time.After(blockedInterval):
		case <-ctx.Done():
			return nil, c.noSlot(ctx, reported)
		}
	}
}

// blocked returns why the unit must not stop now, or "". An error is such a reason.
func (c *Config) blocked(ctx context.Context) string {
	if c.Blocked == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	why, err := c.Blocked(ctx)
	if err != nil {
		return err.Error()
	}
	return strings.Join(why, "; ")
}

// awaitTurn takes a slot when it is the machine's turn, or takes over the slot that an earlier
// restart of this unit on this machine kept.
func (c *Config) awaitTurn(ctx context.Context) (slot *slots.Slot, err error) {
	w, reported := &slots.Waiter{Group: c.Group, Foreign: c.foreign}, ""
	for slot == nil && err == nil && ctx.Err() == nil {
		slot, err = c.poll(ctx, w, &reported)
	}
	if slot == nil && ctx.Err() != nil {
		err = c.noSlot(ctx, cmp.Or(reported, "the store has not answered"))
	}
	if slot == nil && w.InDoubt { // a failed attempt may have taken a slot; one that an earlier restart kept stays kept
		err = errors.Join(err, c.release(ctx, func(ctx context.Context) error { return w.Leave(ctx, c.want()) }))
	}
	if w.Session != nil {
		_ = w.Session.Close() // if the store does not answer, the position in the queue ends with its lease
	}
	return slot, err
}

// poll tries to take a slot now and after each change, for at most pollInterval. After that
// time it returns neither a slot nor an error. said is what the machine waits for.
func (c *Config) poll(ctx context.Context, w *slots.Waiter, reported *string) (*slots.Slot, error) {
	bounded, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	for err := range c.Group.Watch(bounded) {
		if err != nil {
			return nil, err
		}
		slot, err := w.Acquire(ctx, c.want(), time.Now())
		refused, isRefused := errors.AsType[*slots.RefusedError](err)
		if !isRefused && !errors.Is(err, slots.ErrNotQueued) && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return slot, err
		}
		if isRefused && whyNot(refused) != *reported {
			*reported = whyNot(refused)
			c.Report("waits: " + *reported)
		}
	}
	return nil, nil
}

func (c *Config) want() slots.Record {
	want := c.Record
	want.TakenBy, want.Reason, want.Since = takenBy, c.reason(), time.Now().UTC()
	return want
}

func (c *Config) reason() string { return "restart of " + c.Unit }

// isOurs reports whether a record belongs to a restart of this unit on this machine, and
// not on a clone with the same id.
func (c *Config) isOurs(r slots.Record) bool {
	return r.ID == c.ID && r.TakenBy == takenBy && r.Reason == c.reason() && r.IsOf(c.Hostname, append(c.Boots, c.BootID)...)
}

// foreign returns why a slot with this machine's id does not belong to a restart of this
// unit, or "".
func (c *Config) foreign(r slots.Record) string {
	if c.isOurs(r) {
		return ""
	}
	return describe(r) + "; " + r.HowToRelease()
}

// whyNot tells operators why there is no slot.
func whyNot(refused *slots.RefusedError) string {
	var reported []string
	for _, r := range refused.Holders {
		reported = append(reported, describe(*r))
	}
	slices.Sort(reported)
	return cmp.Or(strings.Join(reported, "; "), refused.Why)
}

func describe(r slots.Record) string {
	return fmt.Sprintf("%s holds the slot: %s", r.Name(), cmp.Or(r.Failed, r.Note, r.Reason, "taken by hand"))
}
