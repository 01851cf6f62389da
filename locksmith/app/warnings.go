package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

// FullStoreAdvice is the next step while the store has the alarm NOSPACE.
const FullStoreAdvice = "The store has reached its quota, or no majority of its members has disk space. To see which, run: coordctl alarm list\n" +
	"Free space, then, unless the alarm ends by itself, run: coordctl alarm disarm"

// emptyTimeout limits the look for machines, which only leads to a warning.
const emptyTimeout = 2 * time.Second

const maxGroupsShown = 10

// recentEvents is how much of a group's history is read to tell whether the group is in use.
const recentEvents = 100

// WarnIfEmpty warns of a group without machines: its name may be wrong. Without an answer it says nothing.
// With byHand, for slots that scripts take, a store without any agents is fine.
func (c *Client) WarnIfEmpty(ctx context.Context, byHand bool) {
	ctx, cancel := context.WithTimeout(ctx, emptyTimeout)
	defer cancel()
	if unitname.IsGroup(c.Group.Name()) {
		c.warnIfUnused(ctx, byHand)
		return
	}
	if has, err := c.Group.HasMachines(ctx); has || err != nil {
		return
	}
	// The store lists a FleetLock client only while it holds a slot.
	events, err := c.Group.History(ctx, recentEvents)
	if err != nil || slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == slots.Granted && e.By == fleetlock.TakenBy }) {
		return
	}
	if refused, err := c.Group.RefusedClients(ctx, time.Now()); len(refused) > 0 || err != nil {
		return
	}
	all, err := c.Group.Snapshot(ctx)
	if err != nil {
		return
	}
	if others := groupsWithAgents(all); len(others) > 0 {
		c.warn("group %s has no machines. These groups have: %s. If you meant %s, run: %s",
			c.Group.Name(), line.Few(others, ", ", maxGroupsShown), others[0], c.CommandFor(others[0]))
	} else if !byHand {
		c.warn("group %s has no machines: no agent has reported to this store under the prefix %s.", c.Group.Name(), c.Prefix)
	}
}

// warnIfUnused is WarnIfEmpty for the group of a unit, which has no machines. A limit is rightly set before the first
// restart, and a template's group has no history of its own.
func (c *Client) warnIfUnused(ctx context.Context, byHand bool) {
	name := c.Group.Name()
	full := unitname.Full(name)
	if name == full && (byHand || restart.TemplateOf(name) == name) {
		return
	}
	events, err := c.Group.History(ctx, recentEvents)
	if err != nil || slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == slots.Granted }) {
		return
	}
	if name != full {
		c.warn("no restart has used group %s. That of a service has its full name: %s", name, full)
	} else {
		c.warn("no restart has used group %s yet. Check the name of the unit.", name)
	}
}

// WarnOfInstances names the slots that count against the limit of a template's group. They are in other groups.
func (c *Client) WarnOfInstances(ctx context.Context) {
	if name := c.Group.Name(); !unitname.IsGroup(name) || restart.TemplateOf(name) != name {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, emptyTimeout)
	defer cancel()
	holders, _ := c.Group.AllHolders(ctx) // without an answer there is no warning
	for _, r := range holders {
		if r.Group != c.Group.Name() && restart.TemplateOf(r.Group) == c.Group.Name() {
			c.warn("%s", line.Printable(fmt.Sprintf("%s holds a slot of this template (%s); %s", r.Name(), cmp.Or(r.Failed, r.Reason), r.HowToRelease())))
		}
	}
}

func groupsWithAgents(all *slots.Snapshot) (names []string) {
	for name, g := range all.Groups {
		if len(g.Agents)+len(g.Machines) > 0 {
			names = append(names, line.Printable(name))
		}
	}
	slices.Sort(names)
	return names
}

// alarmsTimeout limits the request for alarms. It goes through the log, and a plan must not need that.
const alarmsTimeout = 2 * time.Second

// warnIfFull says that a full store stops all reboots. Without an answer, it says nothing.
func (c *Client) warnIfFull(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, alarmsTimeout)
	defer cancel()
	raised, err := recipes.Hedge(ctx, c.Store, c.Store.AlarmList)
	isFull := func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_NOSPACE }
	if err == nil && slices.ContainsFunc(raised.Alarms, isFull) {
		fmt.Fprintln(c.Notes, "Warning: the store is full, so no reboot begins.\n"+FullStoreAdvice)
	}
}
