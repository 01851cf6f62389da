package operator

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file pauses and resumes the reboots of a group or of the whole cluster.

// Paused is a new pause of a group or of the cluster.
type Paused struct {
	slots.Pause
	report.Caveats
}

// UnusedGroupError says that a pause is stored, but stops no machine, although the operator has not chosen its group.
type UnusedGroupError struct {
	Group  string
	Others []string // whose machines may still reboot
}

func (e *UnusedGroupError) Error() string {
	return "group " + e.Group + " is paused, but it has no machines. These groups continue rebooting: " + line.Few(e.Others, ", ", maxNames)
}

// Pause stops the grants of the group, or of the cluster. It reads the fleet only afterwards, so as not to delay the pause.
// After an [*UnusedGroupError], the pause is in effect nevertheless.
func (a *Actions) Pause(ctx context.Context, cluster bool, reason string) (*Paused, error) {
	pause := slots.Pause{By: a.By, Reason: reason, Since: time.Now().UTC()}
	var earlier *slots.Pause
	err := a.scope(cluster).Pause(ctx, pause, func(current slots.Terms) error {
		earlier = current.Standing.Pause
		return nil
	})
	if err != nil {
		return nil, err
	}

	group := a.Group.Name()
	if cluster {
		group = ""
	}
	result := &Paused{Pause: pause.Join(earlier), Caveats: a.Reports.PauseCaveats(ctx, group)}
	if others := result.Unaffected.Groups; len(others) > 0 && !a.IsGroupNamed {
		isUnused, err := report.IsUnused(ctx, a.Group)
		result.Doubt(err)
		if isUnused {
			return nil, &UnusedGroupError{Group: group, Others: others}
		}
	}

	result.Warnings = append(joinWarnings(earlier, &result.Pause), result.Warnings...)
	return result, nil
}

// joinWarnings tells an operator that their pause has joined an earlier one, which may be nil.
func joinWarnings(earlier, now *slots.Pause) []string {
	if earlier == nil {
		return nil
	}
	if !now.IsJoined() { // the command was repeated
		return []string{"it was already paused " + earlier.Origin()}
	}
	return []string{"it was already paused " + earlier.Origin() + ". That reason is kept, so a resume must now be forced, and ends both pauses"}
}

// Resumed is the standing of a group or of the cluster before a resume.
type Resumed struct {
	slots.Standing
	Remarks
}

// HasEffect reports whether there was a pause or a count of failures to end.
func (r *Resumed) HasEffect() bool { return r.Pause != nil || r.Failures > 0 }

// Resume ends a pause, and resets the circuit breaker. Its notes name the pauses that remain. Without force, it returns
// [ErrJoinedPause] for a pause that stands for several.
func (a *Actions) Resume(ctx context.Context, cluster, force bool) (*Resumed, error) {
	terms, err := a.scope(cluster).Terms(ctx)
	if err != nil {
		return nil, err
	}

	result := &Resumed{Standing: terms.Standing}
	since := a.Seen.Since
	if since == nil && result.Pause != nil {
		since = &result.Pause.Since // the result must name the pause that ends
	}

	if result.HasEffect() || since != nil {
		err := a.scope(cluster).Resume(ctx, a.By, time.Now(), func(current slots.Terms) error {
			if err := checkSamePause(since, current.Standing.Pause); err != nil {
				return err
			}
			return checkSinglePause(current.Standing.Pause, force)
		})
		if err != nil {
			return nil, err
		}
	}

	if after, err := plan.Read(ctx, a.Group); err == nil {
		result.Notes = after.PausedUnitNotes()
		if pause := after.Cluster.Standing.Pause; pause != nil && !cluster {
			result.Notes = append(result.Notes, "The cluster remains paused by "+pause.By+": "+pause.Reason+
				". To end that, run: locksmithctl resume --cluster")
		}
	}
	return result, nil
}
