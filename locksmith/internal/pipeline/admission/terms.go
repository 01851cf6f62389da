package admission

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// Terms is what the store says about when a machine may go down. A program that checks at intervals can keep a copy in
// [Controller.Terms]. An old copy only keeps a machine in or out of the queue for too long: the grant and [Controller.Brakes]
// read the store themselves.
type Terms struct {
	schedule slots.Schedule // of its group
	policy   slots.Policy   // of its group
	binding  reason.List    // by rollouts
	paused   reason.List    // by an operator
}

// SetGroup replaces the schedule and the policy with those that the caller has read. With nil they stay.
func (t *Terms) SetGroup(stored *slots.Terms) {
	if stored != nil {
		t.schedule, t.policy = stored.Schedule, stored.Policy
	}
}

// IsBound reports whether a scheduled or paused rollout keeps the machine up.
func (t *Terms) IsBound() bool { return len(t.binding) > 0 }

// HasLapsed reports whether such a rollout was due to begin by now.
func (t *Terms) HasLapsed(now time.Time) bool {
	return slices.ContainsFunc(t.binding, func(r reason.Reason) bool { return !r.Until.IsZero() && !r.Until.After(now) })
}

// ReadTerms brings [Controller.Terms] up to date for a request. What it cannot read stays as it was.
func (c *Controller) ReadTerms(ctx context.Context, r *Request, now time.Time) error {
	return c.newCheck(r, rules.Obeys, now).readTerms(ctx)
}

// readTerms reads those terms that the rules of the check need.
func (c *check) readTerms(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	needsGroup := c.needsCommonWindow() || c.rules.has(rules.RolloutsOnly)
	if c.Home != nil && needsGroup {
		stored, err := c.Home.Terms(ctx)
		if err != nil {
			return err
		}
		c.terms.SetGroup(&stored)
	}
	if c.Home != nil && c.request.Way == rules.RolloutRestart {
		if err := c.readPause(ctx); err != nil {
			return err
		}
	}
	if c.Binding != nil && c.rules.has(rules.Rollout) {
		binding, err := c.Binding(ctx, c.request.SlotRequest, c.now)
		if err != nil {
			return err
		}
		c.terms.binding = binding
	}
	return nil
}

// readPause finds how an operator has stopped the machine: by a pause, or with a slot for work by hand. The grant lets a restart
// repair a machine all the same, but only a person may ask for that.
func (c *check) readPause(ctx context.Context) error {
	state, err := c.Home.State(ctx)
	if err != nil {
		return err
	}
	c.terms.paused = nil
	if p := state.Pause; p != nil && !p.IsBreaker() {
		c.terms.paused = reason.List{reason.New(reason.Paused, fmt.Sprintf("group %s is paused by %s: %s", state.Group, p.By, p.Reason))}
	}
	if r, holds := slots.HolderOf(state.Holders, c.request.ID); holds && r.TakenBy == slots.TakenByOperator {
		c.terms.paused = append(c.terms.paused, reason.New(reason.Busy, "an operator has locked this machine; "+r.HowToRelease()))
	}
	return nil
}
