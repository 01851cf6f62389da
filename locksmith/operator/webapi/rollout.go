package webapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the routes below rollout/. Each does what the command of 'locksmithctl rollout' with the same name does.
// The type request (request.go) is one decoded HTTP request. q.has tells whether it names a field at all, q.reports reads rollouts,
// and q.actions changes them.

// rolloutFields are the fields of requests about rollouts.
type rolloutFields struct {
	ID         string   `json:"id"`
	Machines   []string `json:"machines"`
	Zones      []string `json:"zones"`
	Kernel     string   `json:"kernel"`
	Restart    string   `json:"restart"`
	Update     bool     `json:"update"`
	Needed     bool     `json:"needed"`
	At         string   `json:"at"`
	Expires    string   `json:"expires"`
	StuckAfter string   `json:"stuck_after"`
	Selection  string   `json:"selection"`
	DryRun     bool     `json:"dry_run"`
}

// rejectEmpty returns an error if the request names one of these fields but leaves it empty. To treat such a field as left out would
// be dangerous: "machines": [] would then select all machines of the group.
func (q *request) rejectEmpty() error {
	for _, f := range []struct {
		name   string
		length int
	}{
		{"id", len(q.ID)}, {"machines", len(q.Machines)}, {"zones", len(q.Zones)}, {"kernel", len(q.Kernel)}, {"restart", len(q.Restart)},
		{"at", len(q.At)}, {"expires", len(q.Expires)}, {"selection", len(q.Selection)},
	} {
		if q.has(f.name) && f.length == 0 {
			return invalid("%s is empty: give a value, or leave the field out", f.name)
		}
	}
	return nil
}

// rolloutGroup returns the group in which to look for rollouts, or "" for all.
func (q *request) rolloutGroup() string {
	if q.has("group") {
		return q.Group
	}
	return ""
}

// chosen returns the rollout that the fields id and group select.
func (q *request) chosen(ctx context.Context) (*rollout.Rollout, error) {
	return q.reports().Store().Choose(ctx, q.rolloutGroup(), q.ID)
}

// withRollout returns the function of a route that is about one existing rollout.
func withRollout(handle func(*request, context.Context, *rollout.Rollout) (any, error)) handleFunc {
	return func(q *request, ctx context.Context) (any, error) {
		r, err := q.chosen(ctx)
		if err != nil {
			return nil, err
		}
		return handle(q, ctx, r)
	}
}

func (q *request) startRollout(ctx context.Context) (_ any, err error) {
	if !q.has("group") || string(q.fields["group"]) == "null" { // an empty body must not reboot machines
		return nil, invalid("group is missing: name the group whose machines are meant")
	}
	// An excerpt is an answer that lists only some machines, by the field limit or find. A real start refuses these fields, so that
	// nobody mistakes limit for the number of machines that reboot.
	if q.wantsExcerpt() && !q.DryRun {
		return nil, invalid("limit only shortens the answer of a dry run: choose machines with machines or zones")
	}

	wanted := rollout.Request{
		Group: q.Group, Zones: q.Zones, Names: q.Machines, Kernel: q.Kernel, Unit: q.Restart, Update: q.Update, Needed: q.Needed,
		Reason: q.Reason, By: q.by, Selection: q.Selection,
	}
	if wanted.NotBefore, wanted.Expires, err = q.period(time.Now()); err != nil {
		return nil, err
	}
	if q.has("stuck_after") {
		if wanted.StuckAfter, err = input.Duration(q.StuckAfter); err != nil || wanted.StuckAfter == 0 {
			return nil, invalid("stuck_after: %.40q is not a duration such as 30m", q.StuckAfter)
		}
	}

	started, err := q.actions().StartRollout(ctx, wanted)
	if err != nil || !q.wantsExcerpt() {
		return started, err
	}
	return q.cutReport(started), nil
}

// period reads the fields at and expires. The server does not know the time zone of its client, so it refuses a time that depends on
// the zone.
func (q *request) period(now time.Time) (notBefore, expires time.Time, err error) {
	// Read both fields in two zones. A time that needs no zone is the same in both.
	var begins, ends [2]time.Time
	for i, zone := range []*time.Location{time.UTC, time.FixedZone("", 90*60)} {
		from := now.In(zone)
		if q.At != "" {
			if begins[i], err = input.Future(q.At, from); err != nil {
				return notBefore, expires, invalid("at: %v", err)
			}
			from = begins[i]
		}
		if q.Expires != "" {
			if ends[i], err = input.End(q.Expires, from, now.In(zone)); err != nil {
				return notBefore, expires, invalid("expires: %v", err)
			}
		}
	}

	const noZone = "%s: %.60q needs a time zone, such as Europe/Berlin or UTC"
	switch {
	case !begins[0].Equal(begins[1]):
		return notBefore, expires, invalid(noZone, "at", q.At)
	case !ends[0].Equal(ends[1]):
		return notBefore, expires, invalid(noZone, "expires", q.Expires)
	}
	return begins[0], ends[0], nil
}

func (q *request) listRollouts(ctx context.Context) (any, error) {
	return q.reports().List(ctx, q.rolloutGroup())
}

func (q *request) rolloutStatus(ctx context.Context, r *rollout.Rollout) (any, error) {
	fleet, err := q.in.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	status, err := q.reports().ReadWith(ctx, r, fleet, time.Now())
	if err != nil || !q.wantsExcerpt() {
		return status, err
	}

	e := q.cutReport(status)
	e.Groups = usageOf(fleet)
	return e, nil
}

func (q *request) pauseRollout(ctx context.Context, r *rollout.Rollout) (any, error) {
	return q.actions().PauseRollout(ctx, r.ID, q.Reason)
}

func (q *request) resumeRollout(ctx context.Context, r *rollout.Rollout) (any, error) {
	return q.actions().ResumeRollout(ctx, r.ID, q.Force)
}

func (q *request) cancelRollout(ctx context.Context, r *rollout.Rollout) (any, error) {
	return q.actions().CancelRollout(ctx, r.ID, q.Reason)
}

func (q *request) retry(ctx context.Context, r *rollout.Rollout) (any, error) {
	return q.actions().Retry(ctx, r, q.Machines)
}

func (q *request) skip(ctx context.Context) (any, error) {
	if len(q.Machines) == 0 {
		return nil, invalid("machines is missing: give a list of machine ids or hostnames")
	}
	r, err := q.chosen(ctx)
	if err != nil {
		return nil, err
	}
	return q.actions().Skip(ctx, r, q.Machines, q.Reason)
}

// waitForRollout answers when a rollout is over, has failed or is stuck. That may take days, and only maxReaders requests may read
// the store at once. So each poll goes through h.respond, which takes one of those places and gives it back afterwards.
func (h *Handler) waitForRollout(w http.ResponseWriter, r *http.Request, q *request) error {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(h.Client.Ctx(), cancel)() // end the wait when this server stops

	// The first poll chooses the rollout, and later polls keep to it. Each passes its report out through last and returns no
	// document, so that respond sends nothing to the client yet.
	var chosen *rollout.Rollout
	outcome, err := report.Wait(ctx, func() (last *report.Report, err error) {
		err = h.respond(ctx, w, func(ctx context.Context) (any, error) {
			err := h.identify(r, q)
			if err != nil {
				return nil, err
			}
			if chosen == nil {
				if chosen, err = q.chosen(ctx); err != nil {
					return nil, err
				}
			}
			last, err = q.reports().Read(ctx, chosen)
			return nil, err
		})
		// The store did not answer in time. Without a report and an error, Wait polls again, and so outlasts the outage.
		if chosen != nil && errors.Is(err, context.DeadlineExceeded) {
			return nil, nil
		}
		return last, err
	})

	if ctx.Err() != nil {
		return errStops
	}
	if err != nil {
		return err
	}
	return h.send(w, encode(outcome))
}
