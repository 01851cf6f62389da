package daemons_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// asOneshot makes app an enabled oneshot service that has done its work.
func asOneshot(n *night) {
	n.app.OneShot, n.app.RemainsAfterExit, n.app.IsEnabled = true, true, true
	n.app.Activity = systemdtest.Exited
}

// asInitScript makes app an enabled service that stays active after its work, but does not have Type=oneshot.
func asInitScript(n *night) {
	asOneshot(n)
	n.app.OneShot = false
}

// asTask makes app an enabled oneshot service that is inactive after its work.
func asTask(n *night) {
	n.app.OneShot, n.app.IsEnabled = true, true
	n.app.Exit(0)
}

// asScript is asTask for a unit without Type=.
func asScript(n *night) {
	n.app.IsEnabled = true
	n.app.Exit(0)
}

// asMount makes app a line of /etc/fstab.
func asMount(n *night) {
	n.app = n.systemd.Add("srv.mount")
	n.app.File = "/run/systemd/generator/srv.mount"
	n.app.RequiredBy = []string{n.systemd.Add("local-fs.target").Enable().ID}
}

// asNewMount makes app a line of /etc/fstab that is mounted, and that systemd has not read yet.
func asNewMount(n *night) {
	n.app = n.systemd.Add("srv.mount")
	n.app.IsInFstab = true
}

// readFstab is what a boot makes of that line.
func readFstab(n *night) { n.app.RequiredBy = []string{n.systemd.Add("local-fs.target").Enable().ID} }

func disableItself(n *night) { n.app.WantedBy, n.app.IsEnabled = nil, false }
func neverStart(n *night)    { n.app.Starts = 0 }
func skip(n *night)          { n.app.IsSkipped = true }
func remove(n *night)        { n.app.Load = systemdtest.NotFound }
func noauto(n *night)        { n.app.RequiredBy = nil }
func electDB(n *night)       { n.db.Needs = []string{"/run/lock-leader/db/leading"} }

func TestOneshotsAndMounts(t *testing.T) {
	app, srv := []string{"app.service"}, []string{"srv.mount"}
	dead, left := daemons.Verdict{Dead: app}, daemons.Verdict{Left: app}
	deadMount, leftMount := daemons.Verdict{Dead: srv}, daemons.Verdict{Left: srv}
	wantedByDB := func(n *night) { n.app.WantedBy, n.app.IsEnabled = []string{n.db.ID}, false }

	for name, c := range map[string]struct {
		before, drain, update step
		want                  daemons.Verdict
	}{
		"active again":             {before: asOneshot, update: reboot},
		"fails":                    {before: asOneshot, update: all(reboot, breakApp), want: dead},
		"fails without a reboot":   {before: asOneshot, update: breakApp, want: dead},
		"its dependency fails":     {before: asOneshot, update: all(reboot, stop), want: dead},
		"drained, and undrained":   {before: asOneshot, drain: stop, update: asOneshot},
		"drained, and not started": {before: asOneshot, drain: stop, want: dead},
		"still runs": {
			before: asOneshot, update: func(n *night) { n.app.Activity = systemdtest.Starting }, want: daemons.Verdict{Unsettled: app},
		},
		"waits for its turn": {before: asOneshot, update: all(stop, func(n *night) { n.app.HasJob = true }), want: daemons.Verdict{Unsettled: app}},
		"fails and tries again": {
			before: asOneshot, update: func(n *night) { n.app.AwaitRestart(systemdtest.ExitCode) }, want: daemons.Verdict{Crashing: app},
		},

		"only for the first boot": {before: asOneshot, update: all(reboot, stop, skip)},
		"removed":                 {before: asOneshot, update: all(stop, remove), want: left},
		"masked":                  {before: asOneshot, update: all(breakApp, func(n *night) { n.app.Load = systemdtest.Masked }), want: left},
		"no longer remains":       {before: asOneshot, update: all(stop, func(n *night) { n.app.RemainsAfterExit = false })},
		"becomes a daemon that keeps crashing": {
			before: asOneshot, want: daemons.Verdict{Crashing: app},
			update: func(n *night) { n.app.OneShot = false; n.app.Restart(systemdtest.ExitCode, judgedAt) },
		},
		"becomes a daemon": {before: asOneshot, update: all(func(n *night) { n.app.OneShot = false }, crash), want: daemons.Verdict{Crashing: app}},

		"init script is active again": {before: asInitScript, update: reboot},
		"init script fails":           {before: asInitScript, update: all(reboot, breakApp), want: dead},
		"init script was not started": {before: asInitScript, update: all(reboot, stop), want: dead},

		"task runs again":                  {before: asTask, update: reboot},
		"task without a reboot":            {before: asTask},
		"task fails":                       {before: asTask, update: all(reboot, breakApp), want: dead},
		"task was not started":             {before: asTask, update: all(reboot, neverStart), want: dead},
		"task is skipped":                  {before: asTask, update: all(reboot, neverStart, skip)},
		"task had never run":               {before: all(asTask, neverStart), update: breakApp},
		"task had a failure reset":         {before: all(asTask, func(n *night) { n.app.Exit(1) }), update: breakApp},
		"task has a timer too":             {before: all(asTask, addTimer), update: breakApp, want: dead},
		"task with a timer runs again":     {before: all(asTask, addTimer), update: reboot},
		"script without a main process":    {before: all(asScript, func(n *night) { n.app.MainExited = 0 }), update: breakApp, want: dead},
		"daemon that somebody has stopped": {before: stop, update: breakApp},
		"script runs again":                {before: asScript, update: reboot},
		"script fails":                     {before: asScript, update: all(reboot, breakApp), want: dead},
		"script has just started": {
			before: asScript, update: func(n *night) { n.app.Run(judgedAt) }, want: daemons.Verdict{Unsettled: app},
		},

		"had failed":                   {before: all(asOneshot, breakApp)},
		"was stopped":                  {before: all(asOneshot, stop), update: breakApp},
		"was disabled":                 {before: all(asOneshot, disableItself), update: all(reboot, stop)},
		"had a runtime link":           {before: all(asOneshot, linkAtRuntime), update: breakApp},
		"only a timer starts it":       {before: all(asOneshot, disableItself, addTimer), update: all(reboot, stop)},
		"disabled by a package":        {before: asOneshot, update: disableItself, want: daemons.Verdict{Disabled: app}},
		"disabled, and down":           {before: asOneshot, update: all(disableItself, reboot, stop), want: dead},
		"a daemon wants it":            {before: all(asOneshot, wantedByDB), update: breakApp, want: dead},
		"a daemon no longer wants it":  {before: all(asOneshot, wantedByDB), update: all(disable, reboot, stop), want: left},
		"a generator drops its target": {before: asOneshot, update: all(disable, reboot, stop), want: left},
		"a generator drops its link": {
			before: all(asOneshot, func(n *night) { n.app.IsEnabledAtRuntime = true }), update: all(disableItself, reboot, stop), want: left,
		},

		"elected":                       {before: all(asOneshot, func(n *night) { n.app.Needs = []string{"/run/lock-leader/app/leading"} }), update: stop},
		"started by an elected service": {before: all(asOneshot, electDB, wantedByDB), update: stop},
		"part of an elected service":    {before: all(asOneshot, electDB, func(n *night) { n.app.PartOf = []string{n.db.ID} }), update: stop},

		"mount is back":             {before: asMount, update: reboot},
		"mount fails":               {before: asMount, update: all(reboot, breakApp), want: deadMount},
		"mount lacks its device":    {before: asMount, update: all(reboot, stop), want: deadMount},
		"mount has left fstab":      {before: asMount, update: all(reboot, stop, remove), want: leftMount},
		"mount has become noauto":   {before: asMount, update: all(reboot, stop, noauto), want: leftMount},
		"mount was noauto":          {before: all(asMount, noauto), update: all(reboot, stop)},
		"mount was made by program": {before: all(asMount, func(n *night) { n.app.File = "" }), update: all(reboot, stop)},
		"new mount is back":         {before: asNewMount, update: all(reboot, readFstab)},
		"new mount fails":           {before: asNewMount, update: all(reboot, readFstab, breakApp), want: deadMount},
		"automount expires":         {before: all(asMount, func(n *night) { n.app.Triggers = []string{"srv.automount"} }), update: stop},
		"mount that an elected service needs too": {
			before: all(asMount, electDB, func(n *night) { n.app.WantedBy = []string{n.db.ID} }), update: breakApp, want: deadMount,
		},
		"mount that only a job needs": {
			before: all(addTimer, disable, asMount, func(n *night) { n.app.RequiredBy = app }), update: all(reboot, stop),
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.before(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			list = must.Get(n.NoteHandover(t.Context(), list, recordedAt))
			c.drain.take(n)
			must.Succeed(n.NoteDrain(t.Context(), list))

			c.update.take(n)
			list = saveAndLoad(list)
			must.Get(n.Start(t.Context(), list))

			got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt))
			if !reflect.DeepEqual(got, c.want) || len(n.systemd.Started) > 0 {
				t.Errorf("the verdict is %+v after the starts %q, want %+v after none", got, n.systemd.Started, c.want)
			}
		})
	}
}

// failing returns what fails some time after the night.
func (n *night) failing(list daemons.List) []string {
	return must.Get(n.Judge(n.Context(), list, judgedAt, judgedAt.Add(time.Minute))).Failing()
}

func TestBrokenOneshotCountsInTheRetry(t *testing.T) {
	for name, c := range map[string]struct {
		operator step
		counts   bool
	}{
		"left alone":    {nil, true},
		"failure reset": {stop, true},
		"started":       {asOneshot, false},
		"disabled":      {disableItself, false},
	} {
		n := newNight(t)
		asOneshot(n)
		list := must.Get(n.Record(t.Context(), nil, recordedAt))
		breakApp(n)

		c.operator.take(n)
		retry(list)
		list = must.Get(n.Record(t.Context(), list, installedAt))
		if got := n.failing(list); (len(got) > 0) != c.counts {
			t.Errorf("%s: %q fail, want app among them: %t", name, got, c.counts)
		}
	}
}

func TestStartDoesNotMountWhatTheDrainHasUnmounted(t *testing.T) {
	n := newNight(t)
	asMount(n)
	n.db.Requires = []string{n.app.ID}
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	n.IsDrained = true
	stop(n)
	must.Succeed(n.NoteDrain(t.Context(), list))

	stopDB(n)
	if started := must.Get(n.Start(t.Context(), list)); len(started) > 0 {
		t.Errorf("%q were started on the drained machine", started)
	}
}

func TestCanaryRemembersNoOneshot(t *testing.T) {
	n := newNight(t)
	asOneshot(n)
	n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt)))
	if !slices.Equal(n.Vouched.Ran, []string{n.db.ID}) {
		t.Errorf("the canary remembers %q, want only the daemon", n.Vouched.Ran)
	}
}

func TestIgnoredUnitLetsAFailingMachinePass(t *testing.T) {
	for pattern, kind := range map[string]step{"app.service": nil, "ap*": asOneshot, "*.mount": asMount} {
		n := newNight(t)
		kind.take(n)
		list := must.Get(n.Record(t.Context(), nil, recordedAt))
		must.Succeed(n.NoteDrain(t.Context(), list))
		breakApp(n)
		if got := n.failing(list); !slices.Equal(got, []string{n.app.ID}) {
			t.Fatalf("%q fail, want %s", got, n.app.ID)
		}
		if got := n.Explain(t.Context(), list, n.app.ID); !strings.Contains(got, "health.ignore_units") {
			t.Errorf("the advice %q lacks the setting", got)
		}

		n.Ignored = []string{"other.service", pattern}
		started := must.Get(n.Start(t.Context(), list))
		if got := slices.Concat(n.failing(list), started, n.Warnings(t.Context(), list, judgedAt)); len(got) > 0 {
			t.Errorf("with %s ignored, the failures, starts and warnings are %q", pattern, got)
		}
	}
}

func TestWaitOnlineIsAlwaysIgnored(t *testing.T) {
	for _, name := range []string{"NetworkManager-wait-online.service", "systemd-networkd-wait-online@eth1.service"} {
		n := newNight(t)
		n.app = n.systemd.Add(name).Enable()
		asOneshot(n)
		list := must.Get(n.Record(t.Context(), nil, recordedAt))
		breakApp(n)
		if got := n.failing(list); len(got) > 0 {
			t.Errorf("%q fail", got)
		}
	}
}

func TestCanaryNeedNotRunAnIgnoredDaemon(t *testing.T) {
	for name, end := range map[string]step{"failed": breakApp, "exited": func(n *night) { n.app.Exit(1) }} {
		n := newNight(t)
		n.Vouched.Ran, n.Ignored = []string{n.app.ID}, []string{n.app.ID}
		end(n)
		if list := must.Get(n.Record(t.Context(), nil, recordedAt)); list.HasFailed() {
			t.Errorf("%s: the list is %+v, want no daemon that counts as failed", name, list)
		}
	}
}
