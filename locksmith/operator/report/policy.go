package report

import (
	"cmp"
	"context"

	"github.com/coordd/coordd/locksmith/slots"
)

// RolloutsOnlyCaveats returns who reboots although a group has the policy rollouts_only, and who would never reboot.
func (rd *Reader) RolloutsOnlyCaveats(ctx context.Context, group string) (c Caveats) {
	fleet, err := rd.Fleet(ctx)
	if err != nil {
		c.Doubt(err)
		return c
	}
	u, g := &c.Unaffected, cmp.Or(fleet.Groups[group], &slots.GroupView{})
	u.EarlierAgents = g.OutdatedAgents() // the policy's result warns of them
	var refusing []string
	for _, a := range g.Agents {
		name := cmp.Or(a.Hostname, a.ID)
		if a.Rollouts == nil || !a.Rollouts.Reboot {
			refusing = append(refusing, name)
		}
		if a.OthersReboot {
			u.OtherPrograms = append(u.OtherPrograms, name)
		}
	}
	for _, r := range g.Holders {
		if r.Phase == slots.Rebooting && r.TakenBy == slots.TakenByAgent {
			u.Begun = append(u.Begun, r.Name())
		}
	}
	u.FleetLock, err = rd.fleetLockClients(ctx, group)
	c.Doubt(err)
	c.warn("FleetLock clients are in no rollout, and reboot anyway:", u.FleetLock, "")
	c.warn("another program is set to reboot these machines after updates:", u.OtherPrograms, "To see which, run there: locksmithd check")
	c.warn("it may be too late for these machines, which have a slot:", u.Begun, "")
	c.warn("these machines would refuse a rollout that reboots them:", refusing, "Set rollouts.reboot to true there.")
	return c
}
