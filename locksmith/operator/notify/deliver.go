package notify

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"
)

// This file empties the outboxes into the webhook. It keeps the order of the events, limits their rate, and obeys Retry-After.
// An event that the webhook will never accept must not block those behind it, and yet wrong settings must not lose any.

// keepRefused is how long an event is kept that the webhook refuses while it accepts others. If the HTTP status blames the content of
// the event, it is dropped without this wait.
const keepRefused = 24 * time.Hour

// deliverAll sends the outboxes of groups. A refusal in one does not hold back the others.
func (n *Notifier) deliverAll(ctx context.Context, ledgers map[string]*ledger) (err error) {
	// Keep the counts of refusals only for events that still wait, and take over a Retry-After that an earlier notifier got.
	refusals := map[string]int{}
	for _, l := range ledgers {
		for _, e := range l.Outbox {
			refusals[e.ID] = n.refusals[e.ID]
		}
		if l.NotBefore.After(n.notBefore) && l.NotBefore.Sub(n.now()) < 2*maxRetryAfter { // a later time is that of a wrong clock
			n.notBefore = l.NotBefore
		}
	}
	n.refusals = refusals

	for _, group := range slices.Sorted(maps.Keys(ledgers)) {
		failed := n.deliver(ctx, group, ledgers[group])
		err = errors.Join(err, failed)
		if failed != nil && refusalIn(failed) == nil { // the webhook or the store is down, for the other groups too
			break
		}
	}
	return err
}

// refusalIn returns the answer in an error if it may concern only one event, or nil.
func refusalIn(err error) *statusError {
	if answer, ok := errors.AsType[*statusError](err); ok && answer.mayAcceptOthers() {
		return answer
	}
	return nil
}

// deliver sends the outbox of a group, as far as the rate allows. A refusal alone does not show whether the event or the settings
// are wrong. So an event is dropped only if the webhook refuses it, accepts a later one, and refuses it again.
func (n *Notifier) deliver(ctx context.Context, group string, l *ledger) error {
	passed := "" // ID of the event that a later one has just passed
	for len(l.Outbox) > 0 && n.maySend() {
		oldest := l.Outbox[0]
		err := n.send(ctx, group, l, 0)
		isOld := n.now().Sub(oldest.Time) > keepRefused
		isRefusedAgain := oldest.ID == passed

		switch refusal := refusalIn(err); {
		case refusal == nil: // it was accepted, or the error concerns all events
		case isRefusedAgain && (refusal.blamesContent() || isOld):
			n.Log.Warn("dropping a notification that the webhook refuses while it accepts others", "status", refusal.status,
				"event", string(oldest.Kind), "id", oldest.ID, "other_group", group, "text", strings.Join(oldest.lines(), "; "))
			err = n.remove(ctx, group, l, 0)
		case len(l.Outbox) > 1: // find out whether the webhook accepts another event
			passed, err = oldest.ID, n.send(ctx, group, l, n.leastRefused(l))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// maySend reports whether this agent is still the notifier, and neither the webhook nor the rate limit asks it to wait.
func (n *Notifier) maySend() bool {
	mustWait := n.now().Before(n.notBefore) || n.busyUntil.Sub(n.now()) >= burst*sendInterval
	return n.candidate.IsElected() && !mustWait
}

// leastRefused returns the index of the event to try instead of the oldest.
func (n *Notifier) leastRefused(l *ledger) int {
	best := 1
	for i := 2; i < len(l.Outbox); i++ {
		if n.refusals[l.Outbox[i].ID] < n.refusals[l.Outbox[best].ID] {
			best = i
		}
	}
	return best
}

// send posts one event of an outbox, and removes it if the webhook accepts it.
func (n *Notifier) send(ctx context.Context, group string, l *ledger, i int) error {
	e := &l.Outbox[i]
	if e.ID == n.accepted[group] { // it was sent, and only the ledger could not be saved
		return n.remove(ctx, group, l, i)
	}

	err := Send(ctx, n.Settings, e)
	if answer, ok := errors.AsType[*statusError](err); ok && answer.retryAfter > 0 {
		n.notBefore = n.now().Add(answer.retryAfter)
		l.NotBefore = n.notBefore.UTC()
		return errors.Join(err, n.save(ctx, group, l))
	}
	if err != nil {
		n.refusals[e.ID]++
		return err
	}

	// Count the event against the rate limit.
	if n.busyUntil.Before(n.now()) {
		n.busyUntil = n.now()
	}
	n.busyUntil = n.busyUntil.Add(sendInterval)

	n.accepted[group] = e.ID
	n.Log.Info("sent a notification", "event", string(e.Kind), "id", e.ID, "other_group", group)
	return n.remove(ctx, group, l, i)
}

// remove takes an event out of an outbox, and saves the ledger.
func (n *Notifier) remove(ctx context.Context, group string, l *ledger, i int) error {
	l.Outbox, l.NotBefore = slices.Delete(l.Outbox, i, i+1), time.Time{}
	return n.save(ctx, group, l)
}
