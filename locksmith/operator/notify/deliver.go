package notify

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"
)

// keepRefused is how long an event stays that others pass, if the status of the answer does not blame its content.
const keepRefused = 24 * time.Hour

// deliverAll sends the outboxes of groups. A refusal in one does not hold back the others.
func (n *Notifier) deliverAll(ctx context.Context, ledgers map[string]*ledger) (err error) {
	refusals := map[string]int{}
	for _, l := range ledgers {
		for i := range l.Outbox {
			refusals[l.Outbox[i].ID] = n.refusals[l.Outbox[i].ID]
		}
		if l.NotBefore.After(n.notBefore) && l.NotBefore.Sub(n.now()) < 2*maxRetryAfter { // a later time is that of a wrong clock
			n.notBefore = l.NotBefore
		}
	}
	n.refusals = refusals
	for _, group := range slices.Sorted(maps.Keys(ledgers)) {
		failed := n.deliver(ctx, group, ledgers[group])
		if err = errors.Join(err, failed); failed != nil && refusalIn(failed) == nil {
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
		switch refusal := refusalIn(err); {
		case refusal == nil:
		case oldest.ID == passed && (refusal.blamesContent() || n.now().Sub(oldest.Time) > keepRefused):
			n.Log.Warn("dropping a notification that the webhook refuses while it accepts others", "status", refusal.status,
				"event", string(oldest.Kind), "id", oldest.ID, "other_group", group, "text", strings.Join(oldest.lines(), "; "))
			err = n.remove(ctx, group, l, 0)
		case len(l.Outbox) > 1:
			passed, err = oldest.ID, n.send(ctx, group, l, n.leastRefused(l))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *Notifier) maySend() bool {
	return n.candidate.IsElected() && !n.now().Before(n.notBefore) && n.busyUntil.Sub(n.now()) < burst*sendInterval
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
	if e.ID == n.accepted[group] {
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
	if n.busyUntil.Before(n.now()) {
		n.busyUntil = n.now()
	}
	n.accepted[group], n.busyUntil = e.ID, n.busyUntil.Add(sendInterval)
	n.Log.Info("sent a notification", "event", string(e.Kind), "id", e.ID, "other_group", group)
	return n.remove(ctx, group, l, i)
}

func (n *Notifier) remove(ctx context.Context, group string, l *ledger, i int) error {
	l.Outbox, l.NotBefore = slices.Delete(l.Outbox, i, i+1), time.Time{}
	return n.save(ctx, group, l)
}
