package operator

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file pauses and resumes the reboots of a group or of the whole cluster. The store keeps only one pause for each, so a second
// pause is joined with the first: the result has both reasons, and only a forced resume ends it.

// Paused is a new pause of a group or of the cluster.
type Paused struct {
	slots.Pause
	report.Caveats
}

// UnusedGroupError says that the operator has probably paused the wrong group. They named no group, and the one that was paused by
// default has no machines, while other groups continue to reboot. The pause is stored nevertheless.
type UnusedGroupError struct {
	Group  string
	Others []string // whose machines may still reboot
}

func (e *UnusedGroupError) Error() string {
	return "group " + e.Group + " is paused, but it has no machines. These groups continue rebooting: " + line.Few(e.Others, ", ", maxNames)
}

// Pause stops the group, or the cluster, from granting slots. It reads the fleet for its warnings only afterwards, so as not to delay
// the pause. After an [*UnusedGroupError], the pause is in effect nevertheless.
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

// Resumed is the result of a resume. Its Standing has the pause and the count of failures as they were before the resume.
type Resumed struct {
	slots.Standing
	Remarks
}

// HasEffect reports whether there was a pause or a count of failures to end.
func (r *Resumed) HasEffect() bool { return r.Pause != nil || r.Failures > 0 }

// Resume ends a pause, and resets the circuit breaker, which counts the failed reboots in a row. Its notes name the pauses that
// remain. Without force, it returns [ErrJoinedPause] for a joined pause.
func (a *Actions) Resume(ctx context.Context, cluster, force bool) (*Resumed, error) {
	terms, err := a.scope(cluster).Terms(ctx)
	if err != nil {
		return nil, err
	}

	result := &Resumed{Standing: terms.Standing}
	// A pause is identified by the time at which it began. End only the pause that the operator saw or, if they gave none, the one
	// that was just read. A newer pause must not end unnoticed, and the result must name the pause that did end.
	since := a.Seen.Since
	if since == nil && result.Pause != nil {
		since = &result.Pause.Since
	}

	// If the operator saw a pause that is gone, go on all the same, so that checkSamePause tells them.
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
