// Package admission checks a request to go down against the rules. Package rules says which of them apply.
// The limits are not checked here: only the transaction that grants a slot can prove them.
package admission

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
)

const (
	storeTimeout = 10 * time.Second // of one exchange with the store
	// WarningTimeout limits a check that cannot stop the request. A command may be needed because Prometheus is down.
	WarningTimeout = 3 * time.Second
)

// RestartInhibitor is the name under which a restart blocks shutdowns. It does not block other restarts.
const RestartInhibitor = "locksmithctl restart"

// Controller has what the rules need to know about one machine. What is nil has no objections.
type Controller struct {
	Group    *slots.Group     // in which the request takes its slot
	Home     *slots.Group     // of the machine
	Schedule *window.Schedule // the machine's own windows
	NoDrain  string           // why the hooks of the machine will not run; "": they will, or it has none

	Candidates handover.Candidates // of the services under lock-leader@

	// Binding returns the rollouts that keep a machine from rebooting.
	Binding func(context.Context, slots.Request, time.Time) (reason.List, error)
	// Staggered has the large rollouts in which the machine joins the queue later.
	Staggered reason.List
	// Blocks asks the blockers of some rules.
	Blocks func(context.Context, []rules.Rule) reason.List
	// Quorum returns why the store cannot spare what goes down.
	Quorum func(context.Context) reason.List
	// Examine runs the health checks, and returns what they have shown for health.stable_for.
	Examine func(context.Context) health.Verdict

	Terms *Terms // as the caller has last read them; nil: each check reads the store
}

// check is one look at some rules.
type check struct {
	*Controller
	request *Request
	rules   ruleSet
	now     time.Time
	terms   *Terms
}

// newCheck begins a check of the rules that a request treats in one way.
func (c *Controller) newCheck(r *Request, t rules.Treatment, now time.Time) *check {
	return &check{Controller: c, request: r, rules: r.rulesWith(t), now: now, terms: cmp.Or(c.Terms, &Terms{})}
}

// steps returns the parts of a check, the cheapest first.
func (c *check) steps() []func(context.Context) reason.List {
	return []func(context.Context) reason.List{c.schedules, c.group, c.machine}
}

// Refusals returns why the request must wait, or nothing. It stops at the first step that objects.
func (c *Controller) Refusals(ctx context.Context, r *Request, now time.Time) reason.List {
	k := c.newCheck(r, rules.Obeys, now)
	for _, step := range k.steps() {
		why := k.rules.filter(step(ctx))
		if len(why) > 0 && k.findRepair(ctx) {
			why = k.rules.filter(why)
		}
		if len(why) > 0 {
			return why
		}
	}
	return nil
}

// Warnings returns the objections of the rules that the request passes, the services that have no other machine,
// and the jobs that run.
func (c *Controller) Warnings(ctx context.Context, r *Request, now time.Time) (why reason.List) {
	if r.Treats(rules.Standby) != rules.Ignores {
		ctx, cancel := context.WithTimeout(ctx, WarningTimeout)
		why = slices.Concat(c.Candidates.Check(ctx).Warnings, c.Candidates.JobWarnings())
		cancel()
	}
	k := c.newCheck(r, rules.Warns, now)
	if len(k.rules) == 0 {
		return why
	}
	k.findRepair(ctx)
	for _, step := range k.steps() {
		ctx, cancel := context.WithTimeout(ctx, WarningTimeout)
		why = append(why, k.rules.filter(step(ctx))...)
		cancel()
	}
	// Not every machine has logind, and without it nobody holds a lock.
	return slices.DeleteFunc(why, func(r reason.Reason) bool { return r.Code == reason.Inhibitor && r.Subject == "" })
}

// Brakes checks what operators stop a machine with that has its slot: a pause, a hold, a rollout, the group's window and policy.
// It is quick and uses no copies, so it comes last before each step that harms the machine. It returns [slots.ErrNotHeld]
// if the grant has ended.
func (c *Controller) Brakes(ctx context.Context, r *Request, slot *slots.Slot, now time.Time) (reason.List, error) {
	obeyed := r.rulesWith(rules.Obeys)
	err := slot.Paused(ctx)
	if refused, ok := errors.AsType[*slots.RefusedError](err); ok {
		if why := obeyed.filter(reason.List{refused.Reason()}); len(why) > 0 {
			return why, nil
		}
	} else if err != nil {
		return nil, err
	}
	if c.Home != nil && obeyed.has(rules.RolloutsOnly) {
		terms, err := c.Home.Terms(ctx)
		if why := c.awaitsRollout(&terms.Policy); len(why) > 0 || err != nil {
			return why, err
		}
	}
	if c.Binding == nil || !obeyed.has(rules.Rollout) {
		return nil, nil
	}
	bindings, err := c.Binding(ctx, r.SlotRequest, now)
	return r.boundBy(bindings), err
}

// awaitsRollout returns a reason if the policy of the machine's group lets it reboot only in a rollout.
func (c *Controller) awaitsRollout(p *slots.Policy) reason.List {
	if !p.RolloutsOnly {
		return nil
	}
	return reason.List{{Code: reason.AwaitsRollout, Subject: c.Home.Name()}}
}

// findRepair reports whether the request is a restart on a machine that has a slot because it is out of service.
// Then it drops the rules that a repair ignores.
func (c *check) findRepair(ctx context.Context) bool {
	if c.request.Unit == "" || c.Group == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if is, err := c.Group.IsRepair(ctx, c.request.SlotRequest); !is || err != nil {
		return false
	}
	c.rules = slices.DeleteFunc(c.rules, rules.RepairIgnores)
	return true
}

// schedules checks rollouts and windows.
func (c *check) schedules(ctx context.Context) reason.List {
	if c.Terms == nil {
		_ = c.readTerms(ctx) // the grant and the brakes read the store again, and report its errors
	}
	binding := slices.Concat(c.request.boundBy(c.terms.binding), c.Staggered)
	if len(binding) == 0 { // otherwise the machine has its rollout
		binding = c.awaitsRollout(&c.terms.policy)
	}
	return slices.Concat(c.terms.paused, binding, c.windows())
}

// group checks those rules of the group that the grant does not apply to this way.
func (c *check) group(ctx context.Context) (why reason.List) {
	var asked ruleSet
	for _, rule := range []rules.Rule{rules.GroupWindow, rules.Canaries} {
		if c.rules.has(rule) && c.request.Way.Treats(rule) == rules.Warns {
			asked = append(asked, rule)
		}
	}
	if len(asked) == 0 || c.Group == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	want := c.request.SlotRequest
	want.Since = time.Time{} // a command would begin the soak again each time
	objections, err := c.Group.Objections(ctx, want, c.now)
	if err != nil {
		return reason.List{reason.New(reason.StepFailed, err.Error())}
	}
	for _, refused := range objections {
		why = append(why, refused.Reason())
	}
	return asked.filter(why)
}

// machine asks the blockers. The quorum comes last, because a member may fail while the others run.
func (c *check) machine(ctx context.Context) (why reason.List) {
	if c.NoDrain != "" {
		why = append(why, reason.New(reason.NotDrained, c.NoDrain))
	}
	if c.Blocks != nil && (c.rules.has(rules.Inhibitors) || c.rules.has(rules.Blockers) || c.rules.has(rules.Uptime)) {
		why = append(why, c.Blocks(ctx, c.rules)...)
	}
	if c.request.Unit != "" {
		why = slices.DeleteFunc(why, func(r reason.Reason) bool { return r.Code == reason.Inhibitor && r.Subject == RestartInhibitor })
	}
	if c.rules.has(rules.Standby) {
		why = append(why, c.Candidates.Check(ctx).Refusals...)
	}
	if c.Quorum != nil && c.rules.has(rules.Quorum) {
		why = append(why, c.Quorum(ctx)...)
	}
	return why
}
