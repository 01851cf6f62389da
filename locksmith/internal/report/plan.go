package report

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// PlanWith is [Reader.Plan] for a caller that has just read the fleet.
func (rd *Reader) PlanWith(ctx context.Context, group string, fleet *slots.Snapshot, now time.Time) (*plan.Plan, error) {
	open, err := rd.InEffect(ctx, group, now)
	if err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, err
	}
	p := plan.Of(fleet, group, now)
	for _, r := range open {
		why, _ := r.Binds(now)
		p.Rollouts = append(p.Rollouts, plan.OpenRollout{ID: r.ID, Action: r.Action(), Binds: why})
	}
	return p, nil
}
