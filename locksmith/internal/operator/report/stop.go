package report

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// GroupPause is a new pause of a group or of the cluster.
type GroupPause struct {
	slots.Pause
	Caveats
}

// PauseGroup pauses a group or, with cluster, all groups. It reads the fleet only afterwards: that must not delay the pause.
func (rd *Reader) PauseGroup(ctx context.Context, g *slots.Group, cluster bool, p slots.Pause) (*GroupPause, error) {
	scope, group := &g.Scope, g.Name()
	if cluster {
		scope, group = g.Fleet, ""
	}
	if err := scope.Pause(ctx, p); err != nil {
		return nil, err
	}
	return &GroupPause{p, rd.pauseCaveats(ctx, group)}, nil
}

// Stopped is a rollout after a pause or a cancel.
type Stopped struct {
	rollout.Rollout
	Caveats
	Slots []KeptSlot `json:"slots,omitempty"` // that outlast a cancel
}

// Pause is [rollout.Store.Pause], and tells what it does not stop.
func (rd *Reader) Pause(ctx context.Context, id string, d rollout.Decision) (*Stopped, error) {
	r, err := rd.store.Pause(ctx, id, d)
	if err != nil {
		return nil, err
	}
	return rd.stopped(ctx, r, d.At), nil
}

// Cancel is [rollout.Store.Cancel], and tells what it does not stop.
func (rd *Reader) Cancel(ctx context.Context, id string, d rollout.Decision) (*Stopped, error) {
	r, err := rd.store.Cancel(ctx, id, d)
	if err != nil {
		return nil, err
	}
	return rd.stopped(ctx, r, d.At), nil
}

func (rd *Reader) stopped(ctx context.Context, r *rollout.Rollout, now time.Time) *Stopped {
	s := &Stopped{Rollout: *r}
	v, fleet, err := rd.View(ctx, r)
	if err != nil {
		s.doubt(err)
		return s
	}
	v.Rollout = *r // a dry run has not stored it
	s.Caveats = rd.rolloutCaveats(ctx, v, fleet, now)
	if r.Canceled != nil {
		failed := slices.DeleteFunc(v.Targets, func(m rollout.Machine) bool { return m.Progress.State != rollout.Failed })
		s.Slots = keptSlots(r, failed, fleet)
	}
	return s
}
