package locks

import (
	"context"
	"slices"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// resolveUnknown asks the members for the states that depend on keys in etcd's layout, which the user may not read.
// Without an answer, as from etcd, the states stay unknown.
func (l listings) resolveUnknown(r cli.Request) {
	defer r.Within(r.CommandTimeout)()
	locks := coordv1.NewLocksClient(r.ActiveConnection())
	for _, lock := range l.Listings {
		if lock.Kind != "lock" || !slices.ContainsFunc(lock.Places, func(p recipes.Place) bool { return p.State == recipes.Unknown }) {
			continue
		}
		known, err := recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*coordv1.ListResponse, error) {
			return locks.List(ctx, &coordv1.ListRequest{Name: lock.Name})
		})
		if err != nil {
			return
		}
		states := map[int64]coordv1.PlaceState{} // by create revision
		for _, p := range known.GetPlaces() {
			states[p.GetCreateRevision()] = p.GetState()
		}
		for i, p := range lock.Places {
			switch {
			case p.State != recipes.Unknown:
			case states[p.Revision] == coordv1.PlaceState_PLACE_STATE_HOLDING:
				lock.Places[i].State = recipes.Holding
			case states[p.Revision] == coordv1.PlaceState_PLACE_STATE_WAITING:
				lock.Places[i].State = recipes.Waiting
			}
		}
	}
}
