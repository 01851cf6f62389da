package notify

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/operator/report"
)

// A notifier finds the same facts in each round, and another agent may replace it at any time. The ledger, which is in the store, makes
// sure that each fact is told once. It also merges the events of many machines, so that one cause on a whole fleet is one message.

// ledger is what a group has been told, or is about to be.
type ledger struct {
	Outbox []Event `json:"outbox,omitempty"` // oldest first; the first may have been sent
	// Told has the names of the facts that have become events, by scope.
	Told map[string][]string `json:"told,omitempty"`
	// History is the revision up to which the failures in the history have been considered.
	History int64 `json:"history,omitempty"`
	// NotBefore is the end of a Retry-After of the webhook, which the next notifier must obey too.
	NotBefore time.Time `json:"not_before,omitzero"`

	modified int64 // mod revision of the key; 0: there is none
}

// fact is something that people are told once for as long as its scope lasts.
type fact struct {
	scope, name string
	event       *Event // nil if the fact needs no message of its own
}

// digest returns a short key for some texts. The keys must be short because a ledger may hold thousands.
func digest(parts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return hex.EncodeToString(sum[:8])
}

const (
	maxSingle = 3   // if a round has more events about machines with one topic, they are merged
	crowded   = 5   // from this length of the outbox on, a new event is merged into one that waits
	maxOutbox = 100 // beyond that, the oldest events that wait are dropped
)

func (l *ledger) hasTold(scope, name string) bool { return slices.Contains(l.Told[scope], name) }

// update makes events of the new facts, and forgets the scopes that have ended. It returns how many events it has dropped.
func (l *ledger) update(found *findings, now time.Time) (dropped int) {
	maps.DeleteFunc(l.Told, func(scope string, _ []string) bool { return !found.scopes[scope] })
	if l.Told == nil {
		l.Told = map[string][]string{}
	}

	// Collect the events of the facts that were not told yet.
	var events []*Event
	count := map[topic]int{}
	for _, f := range found.facts {
		if l.hasTold(f.scope, f.name) {
			continue
		}
		l.Told[f.scope] = append(l.Told[f.scope], f.name)
		if f.event != nil {
			events = append(events, f.event)
			count[f.event.topic()]++
		}
	}

	// Put them into the outbox. Its first event may have been sent already, and must be the same if it is sent again.
	frozen := min(len(l.Outbox), 1)
	for _, e := range events {
		areMany := count[e.topic()] > maxSingle || len(l.Outbox) >= crowded
		if e.Kind.isOfMachine() && join(l.Outbox[frozen:], e, areMany) {
			continue
		}
		e.ID, e.Time = digest(rand.Text()), now.UTC()
		l.Outbox = append(l.Outbox, *e)
	}

	// The ledger must stay small while the webhook is down.
	dropped = max(0, len(l.Outbox)-maxOutbox)
	l.Outbox = slices.Delete(l.Outbox, frozen, frozen+dropped)
	return dropped
}

// topic is what events about machines must have in common to become one.
type topic struct {
	kind    Kind
	rollout string
}

func (e *Event) topic() topic { return topic{e.Kind, e.Rollout} }

// join adds the machines of e to the newest event with its topic and, unless anyCause is set, with its cause. It reports whether
// there is such an event.
func join(waiting []Event, e *Event, anyCause bool) bool {
	hasCause := func(p report.Problem) bool { return p.Why == e.Problems[0].Why }
	for i := range slices.Backward(waiting) {
		other := &waiting[i]
		causeFits := anyCause || slices.ContainsFunc(other.Problems, hasCause)
		if other.topic() == e.topic() && causeFits {
			other.add(e.Problems)
			other.Summary = cmp.Or(e.Summary, other.Summary)
			other.ID = digest(rand.Text()) // its old content may have been sent ahead of a refused event
			return true
		}
	}
	return false
}
