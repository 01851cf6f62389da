package slots

import (
	"context"
	"errors"
	"net/url"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/continuity"
)

// This file reads and changes the terms of a group or of the cluster. Each method runs an [operation] (store.go), here called t,
// whose method change repeats a read and a conditional commit until the commit succeeds. t.ambiguous is set once a commit has got
// no answer, and so may have taken place. t.class says whether a full store accepts the commit.

// Scope has one policy and one standing: it is a group, or all groups together. It may be used
// concurrently.
type Scope struct {
	client *clientv3.Client
	prefix string // of all keys
	group  string // "" for all groups together
	base   string // key prefix of policy and standing
	dryRun bool   // changes are checked, but not written

	continuity *continuity.Tracker // notices outages and restores of the store; nil unless the scope is a group
}

func (s *Scope) policyKey() string   { return s.base + "policy" }
func (s *Scope) standingKey() string { return s.base + "standing" }

// A group's policy is spread over several keys, because a release refuses a policy with fields that it does not know.

// missingPolicyKey has the settings about missing machines.
func (s *Scope) missingPolicyKey() string {
	return s.prefix + missingPolicies + url.QueryEscape(s.group)
}

// rolloutsOnlyKey exists while the group's policy has RolloutsOnly.
func (s *Scope) rolloutsOnlyKey() string { return s.prefix + rolloutsOnly + url.QueryEscape(s.group) }

// ignoreMissingKey exists while the group's policy has IgnoreMissing. Only operators may write it.
func (s *Scope) ignoreMissingKey() string { return s.prefix + ignoreMissing + url.QueryEscape(s.group) }

// putPolicy returns the writes of a policy. The settings that have keys of their own are left out of the main key.
func (s *Scope) putPolicy(p Policy) []clientv3.Op {
	missing, only := p.forMissing(), Policy{RolloutsOnly: p.RolloutsOnly}
	p.CountMissing, p.ForgetAfterSeconds, p.RolloutsOnly = false, 0, false
	ops := []clientv3.Op{putJSON(s.policyKey(), p)}
	if s.group == "" {
		return ops
	}

	optOut := clientv3.OpDelete(s.ignoreMissingKey())
	if p.IgnoreMissing {
		optOut = clientv3.OpPut(s.ignoreMissingKey(), "")
	}
	return append(ops, putPart(s.missingPolicyKey(), missing), putPart(s.rolloutsOnlyKey(), only), optOut)
}

// putPart returns the write of a part of a policy that has a key of its own. It deletes the key if the part is empty.
func putPart(key string, part Policy) clientv3.Op {
	if part == (Policy{}) {
		return clientv3.OpDelete(key)
	}
	return putJSON(key, part)
}

// Terms are the [Policy], the [Standing] and the [Schedule] of a group, or of all groups together.
type Terms struct {
	Policy   Policy   `json:"policy"`
	Standing Standing `json:"standing"`
	Schedule Schedule `json:"schedule,omitzero"` // only groups have one
}

// gets returns the reads of the terms.
func (s *Scope) gets() []clientv3.Op {
	ops := []clientv3.Op{clientv3.OpGet(s.policyKey()), clientv3.OpGet(s.standingKey())}
	if s.group != "" {
		ops = append(ops, clientv3.OpGet(s.missingPolicyKey()), clientv3.OpGet(s.ignoreMissingKey()),
			clientv3.OpGet(s.rolloutsOnlyKey()), clientv3.OpGet(s.scheduleKey()))
	}
	return ops
}

// readTerms reads the terms of the operation's scope. It fails if a check does.
func (t *operation) readTerms(checks ...Check) (Terms, error) {
	seen, err := t.readSnapshot(t.gets()...)
	if err != nil {
		return Terms{}, err
	}

	terms := *seen.terms(t.group)
	for _, check := range checks {
		if err := check(terms); err != nil {
			return Terms{}, err
		}
	}
	return terms, nil
}

// readTermsIfIntact returns empty terms if they are damaged. No machine gets a slot then, but reports and releases must go on.
func (t *operation) readTermsIfIntact() (Terms, error) {
	terms, err := t.readTerms()
	if _, isDamaged := errors.AsType[*DamagedError](err); isDamaged {
		return Terms{}, nil
	}
	return terms, err
}

// Check sees the terms to which a change is about to be applied, and can refuse the change with an error. The change is
// committed only if these terms are still current. Otherwise the check is called again, with the newer ones.
type Check func(Terms) error

// Terms reads the policy and the standing, linearizably. Both may be zero values.
func (s *Scope) Terms(ctx context.Context) (Terms, error) {
	return s.begin(ctx, "read policy").readTerms()
}

// ChangePolicy applies change to the current policy, stores the result and
// returns both. It may call change several times. It returns [ErrPolicy] or
// [ErrMax] if the result is invalid.
func (s *Scope) ChangePolicy(ctx context.Context, change func(*Policy), checks ...Check) (old, changed Policy, err error) {
	was, is, err := s.ChangeTerms(ctx, func(p *Policy, _ *Schedule) { change(p) }, checks...)
	return was.Policy, is.Policy, err
}

// ChangeTerms is ChangePolicy that changes the schedule too, in the same transaction. change must replace the lists of the
// schedule, and not write to them.
func (s *Scope) ChangeTerms(ctx context.Context, change func(*Policy, *Schedule), checks ...Check) (old, changed Terms, err error) {
	t := s.begin(ctx, "set policy")
	err = t.change(func() ([]clientv3.Op, error) {
		was, err := t.readTerms(checks...)
		if err != nil {
			return nil, err
		}
		if t.ambiguous == nil { // otherwise an earlier attempt may have written the current policy
			old = was
		}

		changed = was
		before := was.Policy.strictness(s.group != "") // taken first, because change may write through the pointers that both share
		change(&changed.Policy, &changed.Schedule)
		if err := changed.Policy.Check(s.group != ""); err != nil {
			return nil, err
		}

		// When a group begins to count its missing machines again, grants that are under way in other groups must fail and read
		// again. They notice a written key, but not the deletion of the opt-out: see requireCurrent. So set CountMissing, which is
		// written.
		hasOptOut := was.Policy.IgnoreMissing || changed.Policy.IgnoreMissing
		if hasOptOut && changed.Policy.CountsMissing() {
			changed.Policy.SetCountsMissing(true)
		}

		// A full store refuses a change that loosens any setting. It must accept all others, because they can only stop reboots.
		t.class = startWrite
		if !before.exceeds(changed.Policy.strictness(s.group != "")) && changed.Schedule.keeps(&was.Schedule) {
			t.class = stopWrite
		}

		ops, err := s.putSchedule(was.Schedule, changed.Schedule)
		return append(ops, s.putPolicy(changed.Policy)...), err
	})
	return old, changed, err
}

// Pause stops grants until Resume. If there is a pause already, the two become one: see [Pause.Join].
func (s *Scope) Pause(ctx context.Context, p Pause, checks ...Check) error {
	return s.changeStanding(ctx, "pause", stopWrite, Event{Time: p.Since, Kind: Paused, By: p.By, Reason: p.Reason},
		func(st *Standing) { st.Pause = new(p.Join(st.Pause)) }, checks...)
}

// Resume ends a pause and resets the count of failed returns.
func (s *Scope) Resume(ctx context.Context, by string, now time.Time, checks ...Check) error {
	return s.changeStanding(ctx, "resume", startWrite, Event{Time: now, Kind: Resumed, By: by},
		func(st *Standing) { st.Pause, st.Failures = nil, 0 }, checks...)
}

// ReturnWithoutSlot records that a machine is back and healthy whose slot somebody else has
// released. Machines of later stages wait for the soak time.
func (g *Group) ReturnWithoutSlot(ctx context.Context, r Request, now time.Time) error {
	event := Event{Time: now, Kind: Returned, ID: r.ID, Hostname: r.Hostname, BootID: r.BootID, Reason: "its slot had been released before, or it had none"}
	return g.changeStanding(ctx, "return", stopWrite, event, func(st *Standing) { *st = st.returnLate(r.Stage, now) })
}

// changeStanding applies change to the standing, and adds event to the history in the same transaction.
func (s *Scope) changeStanding(ctx context.Context, what string, class writeClass, event Event, change func(*Standing), checks ...Check) error {
	t := s.begin(ctx, what)
	t.class = class
	return t.change(t.once(&event, checks, func(terms Terms) ([]clientv3.Op, error) {
		change(&terms.Standing)
		return []clientv3.Op{putJSON(s.standingKey(), terms.Standing)}, nil
	}))
}

// once wraps a change of the terms for [operation.change], so that it adds event to the history and is applied at most once. After
// a commit without an answer, the event's key shows whether it took place. Applying it again could undo later changes by others.
func (t *operation) once(event *Event, checks []Check, change func(Terms) ([]clientv3.Op, error)) func() ([]clientv3.Op, error) {
	return func() ([]clientv3.Op, error) {
		if t.ambiguous != nil {
			if noted, err := t.get(string(t.putEvent(*event).KeyBytes())); noted != nil || err != nil {
				return nil, err
			}
		}

		terms, err := t.readTerms(checks...)
		if err != nil {
			return nil, err
		}
		ops, err := change(terms)
		return append(ops, t.putEvent(*event)), err
	}
}
