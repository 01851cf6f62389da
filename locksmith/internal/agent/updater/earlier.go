package updater

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// An update can replace the agent itself. Earlier releases kept no list of daemons, only the names of some services. This file builds
// a list from those names, so that the new agent can check the update that has installed it.

// adoptDaemons makes the list of daemons if it is missing although the machine may have begun an update.
func (u *Updater) adoptDaemons(ctx context.Context, now time.Time) {
	if u.Settings.Rollouts.Update == "" || u.Journal.HasDaemons() {
		return
	}

	// A drain counts too, because it may be the beginning of the first update.
	hasUpdated := u.IsUnverified() || !u.Journal.Updated.IsZero()
	if !hasUpdated && !u.Journal.IsDrained() {
		return
	}

	names := journal.Broken
	if u.IsUnverified() {
		names = journal.Watched
	}
	earlier := u.addEarlier(nil, u.Journal.Packages(names))
	list, err := u.daemons().Record(ctx, earlier, now)
	if err != nil {
		u.Warn("cannot record the services that the last update must not break", err)
		return
	}

	u.saveDaemons(list)
	u.noteDrain(ctx)
}

// addEarlier adds services to a list by name, as daemons that must run. They replace entries that would not count against the update.
// The hooks of a drain may have stopped any of them.
func (u *Updater) addEarlier(list daemons.List, names []string) daemons.List {
	for _, name := range names {
		list = slices.DeleteFunc(list, func(d daemons.Daemon) bool { return d.Name == name && !d.Counts() })
		if !list.Has(name) {
			list = append(list, daemons.Daemon{Name: name, BootID: u.BootID, Boot: daemons.PulledIn, IsDrained: u.awaitsUndrain()})
		}
	}
	return list
}
