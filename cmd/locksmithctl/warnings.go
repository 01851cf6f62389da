package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/recipes"
)

// The warnings of this file need further requests to the store. If those get no answer, there is no warning.

// warningTimeout limits such requests, so that a warning does not delay the command for long.
const warningTimeout = 2 * time.Second

// fullStoreAdvice is the next step while the store has the alarm NOSPACE.
const fullStoreAdvice = "The store has reached its quota, or no majority of its members has disk space. To see which, run: coordctl alarm list\n" +
	"Free space, then, unless the alarm ends by itself, run: coordctl alarm disarm"

// warnIfFull says that a full store stops all reboots.
func (r request) warnIfFull() {
	ctx, cancel := context.WithTimeout(r.Ctx, warningTimeout) // the request goes through the log, and a plan must not need that
	defer cancel()
	raised, err := recipes.Hedge(ctx, r.store, r.store.AlarmList)
	if err != nil {
		return
	}

	isFull := func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_NOSPACE }
	if slices.ContainsFunc(raised.Alarms, isFull) {
		r.warn("the store is full, so no reboot begins.\n%s", fullStoreAdvice)
	}
}

// warnIfEmpty warns of a group without machines: its name may be wrong.
//
// Scripts that take slots by hand need no agents, and may treat every output as an error. So their commands warn only
// if other groups have agents. If they take or release a slot, or choose their group, they also need a terminal or a
// machine with an agent for that.
func (s *session) warnIfEmpty() {
	use := s.groupUse()
	if use == ignoresGroup || s.missesOwnGroup() { // announceGroup has warned of the latter
		return
	}
	s.warnOfInstances()

	isScript := use.isOfCoreOS() && !s.machine.HasSettings() && !logging.IsTerminal(s.cmd.ErrOrStderr())
	isDeliberate := s.groupFlag != "" || s.cmd.Name() == "lock" || s.cmd.Name() == "unlock"
	if isScript && isDeliberate {
		return
	}

	ctx, cancel := context.WithTimeout(s.cmd.Context(), warningTimeout)
	defer cancel()
	if restart.IsGroup(s.group.Name()) {
		s.warnIfNeverRestarted(ctx)
	} else if isUnused, _ := report.IsUnused(ctx, s.group); isUnused {
		s.warnOfNoMachines(ctx)
	}
}

// warnIfNeverRestarted is warnIfEmpty for the group of a unit, which never lists machines.
func (s *session) warnIfNeverRestarted(ctx context.Context) {
	if s.groupUse().isOfCoreOS() && restart.HasFullName(s.group.Name()) { // set-max rightly comes before the first restart
		return
	}
	if warning := restart.UnusedWarning(ctx, s.group); warning != "" {
		s.warn("%s", warning)
	}
}

// warnOfNoMachines says that the group has no machines, and which groups have some.
func (s *session) warnOfNoMachines(ctx context.Context) {
	const maxShown = 10
	snapshot, err := s.group.Snapshot(ctx)
	if err != nil {
		return
	}

	var others []string
	for name, g := range snapshot.Groups {
		if len(g.Agents)+len(g.Machines) > 0 {
			others = append(others, line.Printable(name))
		}
	}
	slices.Sort(others)

	if len(others) > 0 {
		s.warn("group %s has no machines. These groups have: %s. If you meant %s, run: %s",
			s.group.Name(), line.Few(others, ", ", maxShown), others[0], s.commandFor(others[0]))
	} else if !s.groupUse().isOfCoreOS() {
		s.warn("group %s has no machines: no agent has reported to this store under the prefix %s.", s.group.Name(), s.prefix())
	}
}

// warnOfInstances names the slots that count against the limit of a template's group. They are in other groups.
func (s *session) warnOfInstances() {
	template := s.group.Name()
	if !restart.IsTemplateGroup(template) {
		return
	}

	ctx, cancel := context.WithTimeout(s.cmd.Context(), warningTimeout)
	defer cancel()
	holders, _ := s.group.AllHolders(ctx) // none after an error
	for _, h := range holders {
		if h.Group != template && restart.TemplateOf(h.Group) == template {
			s.warn("%s", line.Printable(fmt.Sprintf("%s holds a slot of this template (%s); %s", h.Name(), cmp.Or(h.Failed, h.Reason), h.HowToRelease())))
		}
	}
}
