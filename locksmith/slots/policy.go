package slots

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
)

// This file has two parts of the terms of a group or of the cluster: the [Policy], which operators set, and the [Standing], which
// records pauses and returns. scope.go reads and writes them.

// Defaults and limits of a [Policy].
const (
	DefaultMax     = 1                  // Policy.Max of a group that has none
	DefaultBreaker = 3                  // Policy.Breaker of a group that has none
	MaxSlots       = 1_000_000          // the highest limit
	maxSeconds     = 366 * 24 * 60 * 60 // the longest duration in a policy: a year
)

// Policy is the operator's configuration of a group, or of all groups together.
type Policy struct {
	Max     *int `json:"max,omitempty"`      // machines that may be down at once; nil: DefaultMax for a group, no limit for all groups together
	PerZone int  `json:"per_zone,omitempty"` // machines of one zone that may be down at once; 0: no limit
	Zones   int  `json:"zones,omitempty"`    // zones in which machines may be down at once; 0: no limit

	// Only groups have the following fields.

	DeadHolder       DeadHolder `json:"dead_holder,omitempty"`        // what happens to the slot of a machine that does not come back
	DeadAfterSeconds int64      `json:"dead_after_seconds,omitempty"` // after its last phase change, when a holder counts as dead
	Breaker          *int       `json:"breaker,omitempty"`            // failed returns in a row that pause the group; 0: never, nil: DefaultBreaker
	// SoakSeconds is how long a machine waits after the last return of a machine of an
	// earlier stage, and after its own request for a reboot.
	SoakSeconds int64 `json:"soak_seconds,omitempty"`

	// CountMissing says that an operator has explicitly asked to count missing machines as down. That is also the default, so read
	// the setting with [Policy.CountsMissing].
	CountMissing bool `json:"count_missing,omitempty"`
	// IgnoreMissing says that an operator has opted out of that. It is stored as a key of its own, and not in the JSON.
	IgnoreMissing bool `json:"-"`

	ForgetAfterSeconds int64 `json:"forget_after_seconds,omitempty"` // when a missing machine leaves the list; 0: never

	// RolloutsOnly makes agents report that their machine needs a reboot, and wait for a rollout. Grants do not check it.
	RolloutsOnly bool `json:"rollouts_only,omitempty"`
}

// CountsMissing reports whether the absent and the unhealthy machines of a group count as down: see [Snapshot.Down]. They do by
// default. If both fields are set, CountMissing wins: an earlier release can set it, but cannot clear IgnoreMissing.
func (p *Policy) CountsMissing() bool { return p.CountMissing || !p.IgnoreMissing }

// SetCountsMissing decides whether missing machines count as down, for the agents of all releases.
func (p *Policy) SetCountsMissing(counts bool) { p.CountMissing, p.IgnoreMissing = counts, !counts }

// InEffect returns the policy of a group as reports show it: CountMissing is true whenever missing machines count, even by default.
func (p *Policy) InEffect() Policy {
	shown := *p
	shown.SetCountsMissing(p.CountsMissing())
	return shown
}

// forMissing returns the settings about missing machines.
func (p *Policy) forMissing() Policy {
	return Policy{CountMissing: p.CountMissing, ForgetAfterSeconds: p.ForgetAfterSeconds}
}

// DeadHolder is a policy for the slots of machines that do not come back.
type DeadHolder string

// The policies for dead holders.
const (
	Hold         DeadHolder = "hold"          // the default: the slot is kept, so that one bad image stops the rollout
	ReleaseAfter DeadHolder = "release-after" // the slot is released after DeadAfterSeconds, whether the machine runs or not
	// ReleaseIfAbsent is ReleaseAfter for machines whose agent is not alive. It keeps slots
	// that no agent took, such as those of FleetLock.
	ReleaseIfAbsent DeadHolder = "release-if-absent"
)

// ErrPolicy says that a policy cannot be used.
var ErrPolicy = errors.New("invalid policy")

// Check checks the policy of a group or, with fewer settings, that of all groups together. It returns
// [ErrMax] for a limit out of range and [ErrPolicy] for any other mistake.
func (p *Policy) Check(ofGroup bool) error {
	if limits := (Policy{Max: p.Max, PerZone: p.PerZone, Zones: p.Zones}); !ofGroup && *p != limits {
		return fmt.Errorf("slots: policy of the cluster: %w: it has only max, per_zone and zones", ErrPolicy)
	}

	limits := []struct {
		name  string
		value int
	}{
		{"max of", p.MaxOr(0)}, {"per_zone of", p.PerZone}, {"zones of", p.Zones}, {"breaker of", p.BreakerOr(0)},
	}
	for _, limit := range limits {
		if err := inRange(limit.name, limit.value, MaxSlots, ErrMax); err != nil {
			return err
		}
	}

	// A policy that releases slots needs a time, and no other policy has one.
	releases := p.DeadHolder == ReleaseAfter || p.DeadHolder == ReleaseIfAbsent
	switch {
	case !releases && cmp.Or(p.DeadHolder, Hold) != Hold:
		return fmt.Errorf("slots: dead_holder %q: %w: use %q, %q or %q", p.DeadHolder, ErrPolicy, Hold, ReleaseAfter, ReleaseIfAbsent)
	case releases && p.DeadAfterSeconds <= 0:
		return fmt.Errorf("slots: dead_holder %q: %w: it needs dead_after_seconds above 0", p.DeadHolder, ErrPolicy)
	case !releases && p.DeadAfterSeconds != 0:
		return fmt.Errorf("slots: dead_after_seconds: %w: it needs dead_holder %q or %q", ErrPolicy, ReleaseAfter, ReleaseIfAbsent)
	}

	if err := inRange("dead_after_seconds of", p.DeadAfterSeconds, maxSeconds, ErrPolicy); err != nil {
		return err
	}
	if err := inRange("forget_after_seconds of", p.ForgetAfterSeconds, maxSeconds, ErrPolicy); err != nil {
		return err
	}
	return inRange("soak_seconds of", p.SoakSeconds, maxSeconds, ErrPolicy)
}

// MaxOr returns Max, or the argument if Max is not set.
func (p *Policy) MaxOr(none int) int { return *cmp.Or(p.Max, &none) }

// BreakerOr returns the limit of the circuit breaker, or the argument if it is not set.
func (p *Policy) BreakerOr(none int) int { return *cmp.Or(p.Breaker, &none) }

// strictness has one number for each setting of a policy, chosen so that a higher number allows fewer reboots. It serves to compare
// two policies: a full store accepts a change only if it lowers none of the numbers.
type strictness [10]int64

func (p *Policy) strictness(ofGroup bool) strictness {
	const unlimited = math.MaxInt32 // above every setting
	slots := p.MaxOr(unlimited)
	if ofGroup {
		slots = p.MaxOr(DefaultMax)
	}

	// Limits are negated, because a lower one is stricter. A setting of 0 means unlimited, except for Max and the soak.
	limit := func(n int) int64 { return -int64(cmp.Or(n, unlimited)) }
	keeps := map[DeadHolder]int64{ReleaseAfter: -2, ReleaseIfAbsent: -1}[p.DeadHolder] // Hold, the strictest, gets 0
	isSet := map[bool]int64{true: 1}
	return strictness{
		-int64(slots), limit(p.PerZone), limit(p.Zones), limit(p.BreakerOr(DefaultBreaker)),
		p.SoakSeconds, keeps, cmp.Or(p.DeadAfterSeconds, unlimited), isSet[p.CountsMissing()], cmp.Or(p.ForgetAfterSeconds, unlimited),
		isSet[p.RolloutsOnly],
	}
}

// exceeds reports whether s is stricter than other in any setting.
func (s strictness) exceeds(other strictness) bool {
	for i := range s {
		if s[i] > other[i] {
			return true
		}
	}
	return false
}

// Standing is the status of a group, or of all groups together.
// Operators change it when they pause and resume, machines when they return.
type Standing struct {
	Pause    *Pause            `json:"pause,omitempty"`
	Failures int               `json:"failures,omitempty"` // failed returns since the last good one or the last resume
	Returned map[int]time.Time `json:"returned,omitempty"` // last return of a healthy machine by stage
}

// Pause stops grants. An agent that has a slot gives it up, unless it has asked for the reboot: see [Slot.Paused].
type Pause struct {
	By     string    `json:"by"`
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"` // set once, to the nanosecond, so it also identifies the pause
}

// maxEarlierBytes limits what a pause repeats of earlier ones. The history has their whole reasons.
const maxEarlierBytes = 600

// joinMark introduces an earlier pause in the reason of a joined one. No field marks a pause as joined, so IsJoined looks for this.
const joinMark = "also paused "

// Join merges p with an earlier pause, which may be nil, because a standing has only one. The result is p with both reasons, such
// as "a storm; also paused by ann: an audit". So whoever wants to end it sees both, and a resume that was meant for the earlier
// pause does not match it.
func (p Pause) Join(earlier *Pause) Pause {
	if earlier == nil {
		return p
	}

	// If the same person pauses again without a new reason, keep the earlier text.
	hasReason := p.Reason == "" || strings.HasPrefix(earlier.Reason+"; ", p.Reason+"; ")
	if earlier.By == p.By && hasReason {
		p.Reason = earlier.Reason
		return p
	}

	if p.Reason != "" {
		p.Reason += "; "
	}
	p.Reason += joinMark + line.Of(earlier.Origin(), maxEarlierBytes)
	return p
}

// IsJoined reports whether the pause stands for several: see [Pause.Join].
func (p *Pause) IsJoined() bool { return strings.Contains("; "+p.Reason, "; "+joinMark+"by ") }

// Origin says who has paused, and why: "by ann: a storm".
func (p *Pause) Origin() string {
	if p.Reason == "" {
		return "by " + p.By
	}
	return "by " + p.By + ": " + p.Reason
}

// breakerName is Pause.By of a group that paused after too many failed returns.
const breakerName = "circuit breaker"

// IsBreaker reports whether the circuit breaker has begun the pause, and not an operator.
func (p *Pause) IsBreaker() bool { return p.By == breakerName }

// fail counts a failed return and pauses the group at the limit of the circuit
// breaker.
func (s Standing) fail(p Policy, why string, now time.Time) Standing {
	s.Failures++
	limit := p.BreakerOr(DefaultBreaker)
	if hasTripped := limit > 0 && s.Failures >= limit; hasTripped && s.Pause == nil {
		s.Pause = &Pause{By: breakerName, Reason: why, Since: now}
	}
	return s
}

// Succeed records the good return of a machine of the stage.
func (s Standing) Succeed(stage int, now time.Time) Standing {
	s = s.returnLate(stage, now)
	s.Failures = 0
	return s
}

// returnLate records that a machine of the stage is healthy again after its return had failed.
// The failure still counts.
func (s Standing) returnLate(stage int, now time.Time) Standing {
	returned := map[int]time.Time{}
	maps.Copy(returned, s.Returned)
	returned[stage] = now
	s.Returned = returned
	return s
}
