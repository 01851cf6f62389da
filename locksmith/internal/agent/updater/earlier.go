package updater

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// An update can replace an agent that kept no list of daemons. The new agent then judges that update.

// adoptDaemons makes the first list of a machine that has begun an update under such an agent.
func (u *Updater) adoptDaemons(ctx context.Context, now time.Time) {
	hasBegun := u.IsUnverified() || !u.journal.Updated.IsZero() || u.journal.IsDrained()
	if u.Settings.Rollouts.Update == "" || !hasBegun || u.journal.HasDaemons() {
		return
	}

	list, err := u.daemons().Record(ctx, u.addEarlier(nil, u.journal.EarlierServices(u.IsUnverified())), now)
	if err != nil {
		u.Warn("cannot record the services that the last update must not break", err)
		return
	}

	u.saveDaemons(list)
	u.noteDrain(ctx)
}

// addEarlier adds services of which an earlier agent or unit has kept only the names. Hooks may have stopped any of them.
func (u *Updater) addEarlier(list daemons.List, names []string) daemons.List {
	for _, name := range names {
		list = slices.DeleteFunc(list, func(d daemons.Daemon) bool { return d.Name == name && !d.Counts() })
		if !list.Has(name) {
			list = append(list, daemons.Daemon{Name: name, BootID: u.BootID, Boot: daemons.PulledIn, IsDrained: u.awaitsUndrain()})
		}
	}
	return list
}
