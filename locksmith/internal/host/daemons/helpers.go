package daemons

import (
	"context"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// ownerOf returns the service whose helper a unit is, or nil. A helper is bound to a service that starts on demand, and the boot
// starts it in no other way than through that service. Cockpit's inner sockets and services are helpers.
func (m Machine) ownerOf(ctx context.Context, c *systemd.Unit) (*systemd.Unit, error) {
	for _, name := range slices.Concat(c.BindsTo, c.PartOf) {
		if !strings.HasSuffix(name, ".service") {
			continue
		}

		owner, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}
		if !hasSocket(owner) && owner.BusName == "" {
			continue
		}

		otherStarters := func(u *systemd.Unit) []string { return without(starters(u), []string{owner.ID}) }
		startsAlone, err := m.reaches(ctx, c, otherStarters, isBootRoot)
		if err != nil {
			return nil, err
		}
		if !startsAlone {
			return owner, nil
		}
	}
	return nil, nil
}

// restsWithOwner reports whether a helper has ended cleanly, and its owner has too and waits for demand.
func (m Machine) restsWithOwner(ctx context.Context, c *systemd.Unit) (bool, error) {
	if !c.IsInactive() {
		return false, nil
	}

	owner, err := m.ownerOf(ctx, c)
	if err != nil || owner == nil {
		return false, err
	}
	return m.isWaiting(ctx, owner.ID)
}
