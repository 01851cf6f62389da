package daemons_test

import (
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func turnOff(u *systemdtest.Unit) {
	u.Stop()
	u.Starts, u.IsSkipped, u.IsTurnedOff = 0, true, true
}

func TestPlainRebootAndUpdateJudgeAUnitThatStaysOff(t *testing.T) {
	const never, inUpdates, always = 0, 1, 2

	var target *systemdtest.Unit
	inDefaultTarget := func(n *night) {
		target = n.systemd.Add("kiosk.target")
		target.Names, n.app.WantedBy = []string{target.ID, "default.target"}, []string{target.ID}
	}
	inOwnTarget := func(n *night) {
		target = n.systemd.Add("app.target").Enable()
		n.app.WantedBy = []string{target.ID}
	}
	stopTarget := func(*night) { target.Stop() }
	setDefault := func(*night) { target.Names = []string{target.ID} }
	disableTarget := func(*night) { target.WantedBy = nil }

	stayDown := all(stop, neverStart)
	turnOffApp := func(n *night) { turnOff(n.app) }
	turnOffSocket := func(n *night) { turnOff(n.socket); n.socket.Activates = []string{n.app.ID} }
	onlyListen := all(disable, listen)
	bindToDB := func(n *night) { n.app.BindsTo = []string{n.db.ID} }
	linkFile := func(n *night) { link(n) }
	dbIs := func(state standby.State) step {
		return func(n *night) {
			dir := standbytest.NewDir(n)
			standbytest.Start(n, dir, n.db.ID, standby.Status{State: state})
			n.Candidates = handover.In(dir)
		}
	}
	standBy := all(dbIs(standby.Ready), stopDB)

	for name, c := range map[string]struct {
		before, boot step
		counts       int
	}{
		"disabled":                      {boot: all(disable, stayDown), counts: inUpdates},
		"its generator makes no link":   {before: func(n *night) { n.app.IsEnabledAtRuntime = true }, boot: all(disable, stayDown), counts: always},
		"disabled, and runs":            {boot: disable, counts: inUpdates},
		"disabled, started, and fails":  {boot: all(disable, breakApp), counts: always},
		"disabled by its path":          {before: linkFile, boot: unlink, counts: inUpdates},
		"its linked file comes late":    {before: linkFile, boot: all(unlink, func(n *night) { n.app.Enable() }), counts: always},
		"its socket is disabled":        {before: onlyListen, boot: all(disableSocket, stopSocket, stayDown), counts: inUpdates},
		"removed":                       {boot: all(disable, stayDown, remove), counts: never},
		"oneshot, disabled":             {before: asOneshot, boot: all(disableItself, stayDown), counts: inUpdates},
		"oneshot, not started":          {before: asOneshot, boot: stayDown, counts: always},
		"oneshot, skipped":              {before: asOneshot, boot: all(stayDown, skip), counts: never},
		"oneshot of the former default": {before: all(asOneshot, inDefaultTarget), boot: all(setDefault, stopTarget, stayDown), counts: never},

		"the default target has changed": {before: inDefaultTarget, boot: all(setDefault, stopTarget, stayDown), counts: inUpdates},
		"it had changed before the list": {before: all(inDefaultTarget, setDefault), boot: all(stopTarget, stayDown), counts: never},
		"the default target has failed":  {before: inDefaultTarget, boot: all(stopTarget, stayDown), counts: always},
		"its target has left the boot":   {before: inOwnTarget, boot: all(disableTarget, stopTarget, stayDown), counts: inUpdates},
		"its target has failed":          {before: inOwnTarget, boot: all(stopTarget, stayDown), counts: always},
		"fails, and its target has too":  {before: inOwnTarget, boot: all(stopTarget, breakApp), counts: always},

		"a plain condition skips it":       {boot: all(stayDown, skip), counts: always},
		"skipped, and its target fails":    {before: inOwnTarget, boot: all(stopTarget, stayDown, skip), counts: always},
		"a negated condition skips it":     {boot: turnOffApp, counts: inUpdates},
		"its socket is turned off":         {before: onlyListen, boot: all(turnOffSocket, stayDown), counts: inUpdates},
		"enabled, with that socket":        {before: listen, boot: all(turnOffSocket, stayDown), counts: always},
		"its socket is not started":        {before: onlyListen, boot: all(stopSocket, stayDown), counts: always},
		"bound to a unit that is off":      {before: bindToDB, boot: all(func(n *night) { turnOff(n.db) }, stop), counts: inUpdates},
		"bound to a unit that has stopped": {before: bindToDB, boot: all(stopDB, stop), counts: always},

		"elected, and stands by":           {before: elect(standby.Leading), boot: all(elect(standby.Ready), stayDown), counts: never},
		"elected, and leads":               {before: all(disable, elect(standby.Leading)), boot: stayDown, counts: always},
		"follower on a standby":            {before: followDB, boot: all(standBy, stayDown), counts: never},
		"follower that the boot has tried": {before: followDB, boot: all(standBy, stop), counts: inUpdates},
		"follower that fails in its stop":  {before: followDB, boot: all(standBy, failStop), counts: inUpdates},
		"follower that fails":              {before: followDB, boot: all(standBy, breakApp), counts: always},
		"follower on the leader":           {before: followDB, boot: all(dbIs(standby.Leading), stop), counts: always},
		"follower that is enabled too":     {before: all(followDB, func(n *night) { n.app.Enable() }), boot: all(standBy, stop), counts: always},
		"enabled, and bound to a standby":  {before: all(followDB, bindToDB, func(n *night) { n.app.Enable() }), boot: all(standBy, stop), counts: inUpdates},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.before.take(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			if !list.Has(n.app.ID) {
				t.Fatalf("the list is %+v, want app on it", list)
			}
			all(reboot, c.boot)(n)

			if got := n.failing(list); slices.Contains(got, n.app.ID) != (c.counts != never) {
				t.Errorf("%q fail after an update", got)
			}

			n.Machine = n.AfterPlainReboot()
			got := n.failing(list)
			if c.counts == always && !slices.Contains(got, n.app.ID) {
				t.Errorf("%q fail after a plain reboot, want app", got)
			}
			if c.counts != always && len(got) > 0 {
				t.Errorf("%q fail after a plain reboot, want none", got)
			}
		})
	}
}
