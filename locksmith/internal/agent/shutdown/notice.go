// Package shutdown lets the people on a machine learn of its reboot, and cancel it with shutdown -c.
//
// The agent asks logind for the reboot only after the drain, so until then shutdown -c would have nothing to cancel. The agent
// therefore schedules a placeholder: a shutdown that is years ahead. If the placeholder disappears, somebody has cancelled the reboot,
// and the agent backs off for reboot.back_off. This file has the placeholder, and users.go the warnings to logged-in users.
package shutdown

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// Notice announces one machine's reboot through logind.
type Notice struct {
	*setup.Setup
	Journal *journal.Journal

	Scheduled string // the shutdown that another program has scheduled, for operators

	grace gracePeriod
}

// Cancellation returns why the machine still backs off after shutdown -c in this boot, or nothing.
func (n *Notice) Cancellation(now time.Time) reason.List {
	c := n.Journal.Cancelled
	until := c.At.Add(n.Settings.Reboot.BackOff)
	isOver := !until.After(now) || c.At.After(now) // a time in the future is that of a wrong clock
	if c.BootID != n.BootID || isOver {
		return nil
	}
	return reason.List{{Code: reason.Cancelled, Until: until.UTC()}}
}

// Brake returns a reason if somebody has run shutdown -c, just now or within the back-off.
func (n *Notice) Brake(ctx context.Context, now time.Time) (reason.List, error) {
	switch cancelled, err := n.isCancelled(ctx); {
	case err != nil:
		return nil, fmt.Errorf("cannot find out whether the reboot was cancelled: %w", err)
	case cancelled:
		return reason.List{{Code: reason.Cancelled, Until: now.Add(n.Settings.Reboot.BackOff).UTC()}}, nil
	}
	return n.Cancellation(now), nil
}

// SetCancelled begins the back-off after shutdown -c.
func (n *Notice) SetCancelled(now time.Time) {
	n.Journal.Cancelled = journal.Cancellation{BootID: n.BootID, At: now}
	n.Journal.Save()
}

// EndPlaceholder removes the placeholder at the end of an attempt. If somebody has cancelled it, the back-off begins, even if the attempt
// ends for another reason.
func (n *Notice) EndPlaceholder(ctx context.Context, now time.Time) {
	if cancelled, err := n.isCancelled(ctx); cancelled && err == nil {
		n.SetCancelled(now)
	}
	n.RemovePlaceholder(ctx)
}

// hasPlaceholder reports whether the agent has scheduled a placeholder in this boot, and has not removed it.
func (n *Notice) hasPlaceholder() bool { return n.Journal.Placeholder == n.BootID && n.BootID != "" }

// SetPlaceholder gives shutdown -c something to cancel. A machine without logind reboots without that. The
// placeholder is persisted, so that a cancellation also counts while the agent restarts.
func (n *Notice) SetPlaceholder(ctx context.Context) {
	if n.hasPlaceholder() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	err := n.Machine.SetPlaceholder(ctx)
	n.Warn("shutdown -c cannot cancel this reboot", err)
	if err == nil {
		n.Journal.Placeholder = n.BootID
		n.Journal.Save()
	}
}

// isCancelled reports whether logind no longer has the placeholder.
func (n *Notice) isCancelled(ctx context.Context) (bool, error) {
	if !n.hasPlaceholder() {
		return false, nil
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	has, err := n.Machine.HasPlaceholder(ctx)
	return !has, err
}

// RemovePlaceholder removes the placeholder from logind. It only logs an error: a placeholder that remains does no harm.
func (n *Notice) RemovePlaceholder(ctx context.Context) {
	if !n.hasPlaceholder() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	n.Warn("cannot remove the placeholder of the reboot from logind", n.Machine.RemovePlaceholder(ctx))
	n.Journal.Placeholder = ""
	n.Journal.Save()
}

// CheckScheduledShutdown notices when another program has scheduled a shutdown, which needs no slot.
func (n *Notice) CheckScheduledShutdown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	note, err := n.Machine.OtherShutdown(ctx)
	if err != nil || note == n.Scheduled {
		return // without logind nobody schedules one
	}

	n.Scheduled = note
	if note != "" {
		n.Log.Warn(note)
	}
}
