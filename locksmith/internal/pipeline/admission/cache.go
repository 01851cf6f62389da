package admission

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// terms is what the store says about when a machine may go down.
type terms struct {
	schedule slots.Schedule // of its group
	binding  reason.List    // by rollouts
	paused   reason.List    // by an operator
	policy   slots.Policy   // of its group
}

// Cache keeps the last answer of the store. It only keeps a machine out of the queue, and tells until when: the grant and
// [Controller.Brakes] read the store themselves.
type Cache struct {
	MaxAge time.Duration // of an answer that is used without another read
	Err    error         // of the last read; the answer before it stays

	terms  terms
	readAt time.Time
}

// UntilExpired is a MaxAge with which only Expire ends an answer.
const UntilExpired time.Duration = math.MaxInt64

// Expire makes the next check read the store.
func (c *Cache) Expire() { c.readAt = time.Time{} }

func (c *check) readTerms(ctx context.Context) {
	cache := cmp.Or(c.Cache, &Cache{})
	if c.now.Sub(cache.readAt).Abs() >= cache.MaxAge || slices.ContainsFunc(cache.terms.binding, c.hasEndedSince(cache.readAt)) {
		cache.readAt, cache.Err = c.now, c.read(ctx, &cache.terms)
	}
	c.terms = cache.terms
}

// hasEndedSince returns a test for reasons whose time has run out after a read.
func (c *check) hasEndedSince(read time.Time) func(reason.Reason) bool {
	return func(r reason.Reason) bool { return r.Until.After(read) && !r.Until.After(c.now) }
}

func (c *check) read(ctx context.Context, into *terms) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if c.Home != nil && (c.needsCommonWindow() || c.rules.has(rules.RolloutsOnly)) {
		stored, err := c.Home.Terms(ctx)
		if err != nil {
			return err
		}
		into.schedule, into.policy = stored.Schedule, stored.Policy
	}
	if c.Home != nil && c.request.Way == rules.RolloutRestart {
		if err := c.readPause(ctx, into); err != nil {
			return err
		}
	}
	if c.Binding != nil && c.rules.has(rules.Rollout) {
		binding, err := c.Binding(ctx, c.request.SlotRequest, c.now)
		if err != nil {
			return err
		}
		into.binding = binding
	}
	return nil
}

// readPause finds how an operator has stopped the machine: by a pause, or with a slot for work by hand. The grant lets a restart
// repair a machine all the same, but only a person may ask for that.
func (c *check) readPause(ctx context.Context, into *terms) error {
	state, err := c.Home.State(ctx)
	if err != nil {
		return err
	}
	into.paused = nil
	if p := state.Pause; p != nil && !p.IsBreaker() {
		into.paused = reason.List{reason.New(reason.Paused, fmt.Sprintf("group %s is paused by %s: %s", state.Group, p.By, p.Reason))}
	}
	if r, holds := slots.HolderOf(state.Holders, c.request.ID); holds && r.TakenBy == slots.TakenByOperator {
		into.paused = append(into.paused, reason.New(reason.Busy, "an operator has locked this machine; "+r.HowToRelease()))
	}
	return nil
}
