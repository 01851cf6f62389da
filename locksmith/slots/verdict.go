package slots

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
)

// Verdict lists every rule that keeps a machine from going down now. The refusal that is likely to last longest comes first.
// A nil verdict lets the machine go.
type Verdict []*RefusedError

// Err returns the first refusal, or nil.
func (v Verdict) Err() error {
	if len(v) == 0 {
		return nil
	}
	return v[0]
}

// Refusal says which rule refuses a slot.
type Refusal = reason.Code

// The kinds of refusal, for programs that cannot import package reason.
const (
	RefusedFull    = reason.Full         // every slot of the group is taken
	RefusedPaused  = reason.Paused       // the group or the cluster is paused
	RefusedCluster = reason.ClusterLimit // all groups together have reached their limit
	RefusedZone    = reason.ZoneLimit    // a zone limit is reached
	RefusedMember  = reason.MemberDown   // another member of the store is down
	RefusedStage   = reason.Canary       // machines of an earlier stage go first, or the soak time is not over
	RefusedQueue   = reason.Queue        // it is another machine's turn
	RefusedBusy    = reason.Busy         // the machine is already going down in another way
	RefusedClosed  = reason.GroupWindow  // no window is open, or there is a blackout
	RefusedOnHold  = reason.OnHold       // the machine is on hold
	RefusedTooSoon = reason.TooSoon      // the pause between machines is not over
	RefusedDamaged = reason.Damaged      // a key that the rules need cannot be read
)

// RefusedError is one reason why a machine cannot get a slot now.
type RefusedError struct {
	Kind Refusal
	Why  string // for operators, with names and numbers

	WaitsFor []*Obstacle // the machines that are in the way. One may appear for several causes. Do not change the slice
	Until    time.Time   // when the refusal ends, if only time must pass
	Group    string      // whose pause, schedule or limit refuses; "" for the cluster

	Max int // the limit, for RefusedFull and RefusedCluster
	// InvolvesDefaultLock is for RefusedFull. It says that the refused request, or a holder in its way, is a default lock that also
	// counts in the group of its machine.
	InvolvesDefaultLock bool

	subject string // for Reason: the kernel that no canary has run, or the damaged key
	window  string // for the Reason of RefusedClosed: why it is closed, and when it opens

	// These say which machines further back in the queue the same rule refuses, so that [Turns.Admit] need not judge them: all if
	// stopsQueue is set, and otherwise those for which alsoRefuses returns true. A rule may leave both unset.
	stopsQueue  bool
	alsoRefuses func(*Request) bool
}

func refuse(kind Refusal, why string, args ...any) *RefusedError {
	return &RefusedError{Kind: kind, Why: fmt.Sprintf(why, args...)}
}

// Reason returns the refusal in the form that statuses and plans have. Its sentence is Why.
func (e *RefusedError) Reason() reason.Reason {
	return reason.Reason{Code: e.Kind, Subject: e.subject, Until: e.Until, Detail: cmp.Or(e.window, e.Why)}
}

func (e *RefusedError) Error() string {
	// The short text "1 held of at most 1" explains a full group only if each machine in the way holds an ordinary slot of it. If
	// one is down without a slot, or is a restart or a default lock, use Why, which names the machines.
	isIndirect := func(o *Obstacle) bool { return o.Slot == nil || o.Slot.Home != "" }
	needsNames := e.InvolvesDefaultLock || slices.ContainsFunc(e.WaitsFor, isIndirect)
	if e.Kind == RefusedFull && !needsNames {
		return fmt.Sprintf("slots: %d held of at most %d: %v", len(e.WaitsFor), e.Max, ErrFull)
	}
	return fmt.Sprintf("slots: %v: %s", ErrRefused, e.Why)
}

// Is makes the error match [ErrRefused] and, if every slot is taken, [ErrFull].
func (e *RefusedError) Is(target error) bool {
	if target == ErrFull {
		return e.Kind == RefusedFull
	}
	return target == ErrRefused
}
