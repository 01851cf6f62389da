package daemons

import (
	"context"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// ownerOf returns the service whose helper a unit is, or nil. A helper is bound to a service that starts only on demand. That service
// starts it, and the boot starts it in no other way. Cockpit's inner sockets and services are helpers.
func (m Machine) ownerOf(ctx context.Context, c *systemd.Unit) (*systemd.Unit, error) {
	for _, name := range slices.Concat(c.BindsTo, c.PartOf) {
		if !strings.HasSuffix(name, ".service") {
			continue
		}

		owner, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}

		isOnDemand, err := m.startsOnlyOnDemand(ctx, owner)
		if err != nil {
			return nil, err
		}
		if !isOnDemand {
			continue
		}

		isStartedByOwner, err := m.reaches(ctx, c, starters, func(u *systemd.Unit) bool { return u.ID == owner.ID })
		if err != nil {
			return nil, err
		}

		otherStarters := func(u *systemd.Unit) []string { return without(starters(u), []string{owner.ID}) }
		startsAlone, err := m.reaches(ctx, c, otherStarters, isBootRoot)
		if err != nil {
			return nil, err
		}
		if isStartedByOwner && !startsAlone {
			return owner, nil
		}
	}
	return nil, nil
}

// startsOnlyOnDemand reports whether a socket or D-Bus starts a service, and the boot does not.
func (m Machine) startsOnlyOnDemand(ctx context.Context, service *systemd.Unit) (bool, error) {
	if !hasSocket(service) && service.BusName == "" {
		return false, nil
	}

	otherStarters := func(u *systemd.Unit) []string { return without(starters(u), service.Triggers) }
	startsAtBoot, err := m.reaches(ctx, service, otherStarters, isBootRoot)
	return !startsAtBoot, err
}

// restsWithOwner reports whether a helper has ended cleanly, and its owner has too and waits for demand.
func (m Machine) restsWithOwner(ctx context.Context, c *systemd.Unit) (bool, error) {
	if !c.IsInactive() || !c.Result.IsSuccess() { // a stop between two crashes keeps the result of the last one
		return false, nil
	}

	owner, err := m.ownerOf(ctx, c)
	if err != nil || owner == nil {
		return false, err
	}
	return m.isWaiting(ctx, owner.ID)
}
