package admission

import (
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
)

// Closed returns why the windows forbid the request now. It asks nobody, so it also works without the store.
func (c *Controller) Closed(r *Request, now time.Time) reason.List {
	k := c.newCheck(r, rules.Obeys, now)
	return k.rules.filter(k.windows())
}

// needsCommonWindow reports whether the action must fit into the time that both the machine and its group allow.
func (c *check) needsCommonWindow() bool {
	return c.Schedule != nil && c.rules.has(rules.Window) && c.request.Way.Treats(rules.Window) == rules.Obeys
}

func (c *check) windows() reason.List {
	if c.Schedule == nil {
		return nil
	}
	var since time.Time // a command waits for no jitter
	if c.needsCommonWindow() {
		since = c.request.Since
	}
	_, why := Window(c.Schedule, &c.terms.schedule, c.request.ID, c.now, since)
	return why
}

// Window says whether a machine may go down now, by its own schedule and that of its group. If not, the reason says which
// of them forbids it. since is when the machine began to ask.
func Window(own *window.Schedule, group *slots.Schedule, id string, now, since time.Time) (window.Verdict, reason.List) {
	both, err := group.For(id, own, now)
	if err != nil {
		return window.Verdict{}, reason.List{reason.New(reason.GroupWindow, "closed: "+err.Error())}
	}
	v := both.At(now, since)
	if v.Open {
		return v, nil
	}
	why := reason.Reason{Code: reason.Window, Detail: v.Cause, Until: v.Next.UTC()}
	alone, hold := own.At(now, since), group.HoldOf(id, now)
	switch {
	case v.Next.IsZero() && (alone.Open || !alone.Next.IsZero()):
		why.Code = reason.NoCommonWindow
	case hold != nil:
		why.Code, why.Detail = reason.OnHold, hold.String()
	case alone.Open:
		why.Code = reason.GroupWindow
	}
	return v, reason.List{why}
}

// Opens reports whether the reasons are only those of schedules, and when the last of them ends. That is zero if one never does.
func Opens(why reason.List) (at time.Time, isScheduled bool) {
	for _, r := range why {
		switch r.Code {
		case reason.Window, reason.GroupWindow, reason.NoCommonWindow, reason.OnHold, reason.RolloutScheduled, reason.RolloutStaggered:
		case reason.JobRunning: // like a window, that wait ends by itself
		default:
			return time.Time{}, false
		}
		if r.Until.IsZero() {
			return time.Time{}, true
		}
		if r.Until.After(at) {
			at = r.Until
		}
	}
	return at, len(why) > 0
}
