package daemons_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

var (
	recordedAt  = time.Date(2020, 1, 1, 2, 0, 0, 0, time.UTC)
	installedAt = recordedAt.Add(time.Minute)
	judgedAt    = recordedAt.Add(2 * time.Minute)
)

// night is a machine with the enabled daemons app and db.
type night struct {
	*testing.T
	daemons.Machine
	systemd *systemdtest.Manager
	app, db *systemdtest.Unit
	socket  *systemdtest.Unit // after listen
	timer   *systemdtest.Unit // after addTimer
}

type step func(*night)

func (s step) take(n *night) {
	if s != nil {
		s(n)
	}
}

func stop(n *night)       { n.app.Stop() }
func breakApp(n *night)   { n.app.Break() }
func disable(n *night)    { n.app.WantedBy = nil }
func reboot(n *night)     { n.BootID = "second" }
func requireDB(n *night)  { n.app.Requires = []string{n.db.ID} }
func restartDB(n *night)  { n.db.Run(installedAt) }
func crash(n *night)      { n.app.Restart(systemdtest.Signal, judgedAt) }
func crashed(n *night)    { n.app.Restart(systemdtest.Signal, recordedAt.Add(-30*time.Minute)) }
func exitAtOnce(n *night) { n.app.AwaitRestart(systemdtest.Success) }

func addTimer(n *night) {
	n.timer = n.systemd.Add("app.timer").Enable()
	n.app.Triggers = []string{"app.timer"}
}

// link does what systemctl enable does with the path of a unit file, and returns that path.
func link(n *night) (file string) {
	file, n.app.File = filepath.Join(n.TempDir(), n.app.ID), filepath.Join(n.TempDir(), n.app.ID)
	must.Succeed(os.WriteFile(file, nil, 0o600))
	must.Succeed(os.Symlink(file, n.app.File))
	return file
}

// unlink does what systemctl disable --now then does.
func unlink(n *night) {
	all(stop, disable)(n)
	must.Succeed(os.Remove(n.app.File))
	n.app.Load, n.app.File = systemdtest.NotFound, ""
}

func disableSocket(n *night) { n.socket.WantedBy = nil }
func stopSocket(n *night)    { n.socket.Stop() }

func listen(n *night) {
	n.socket = n.systemd.Add("app.socket").Enable()
	n.app.Triggers = []string{"app.socket"}
}

// elect makes app an elected service, in whose election the machine has a state.
func elect(state standby.State) step {
	return func(n *night) {
		dir := standbytest.NewDir(n)
		standbytest.Start(n, dir, n.app.ID, standby.Status{State: state})
		n.Candidates = handover.In(dir)
		n.app.Needs = []string{"/run/lock-leader/app/leading"}
	}
}

// requireLoader gives app a dependency that is no daemon, and has done its work.
func requireLoader(n *night) {
	n.systemd.Add("load.service").Stop()
	n.app.Requires = []string{"load.service"}
}

func failLoader(n *night) {
	loader := n.systemd.Add("load.service")
	loader.OneShot = true
	loader.Fail()
}

// followDB makes db an elected service that starts app.
func followDB(n *night) {
	n.db.Needs = []string{"/run/lock-leader/db/leading"}
	n.app.WantedBy = []string{n.db.ID}
}

// linkAtRuntime leaves app with only a link that the next boot will not have.
func linkAtRuntime(n *night) { n.app.RuntimeStarters = n.app.Enable().WantedBy }

// helpDB makes db an on-demand service, and app its helper.
func helpDB(n *night) {
	n.socket = n.systemd.Add("db.socket").Enable()
	n.db.WantedBy, n.db.Triggers = nil, []string{n.socket.ID}
	n.app.WantedBy, n.app.BindsTo = []string{n.db.ID}, []string{n.db.ID}
}

func stopDB(n *night)   { n.db.Stop() }
func failStop(n *night) { n.app.FailStop() }

func all(steps ...step) step {
	return func(n *night) {
		for _, s := range steps {
			s(n)
		}
	}
}

func TestSituations(t *testing.T) {
	app := []string{"app.service"}
	dead, left := daemons.Verdict{Dead: app}, daemons.Verdict{Left: app}

	for name, c := range map[string]struct {
		before, handover, drain, update, afterHooks step
		starts                                      int
		want                                        daemons.Verdict
	}{
		"stopped with its database": {update: stop, starts: 1},
		"cannot start":              {update: breakApp, starts: 1, want: dead},
		"dies later":                {afterHooks: stop, want: dead},
		"loses its forked daemon":   {update: func(n *night) { n.app.Activity = systemdtest.Exited }, starts: 1},
		"waits for its restart":     {update: func(n *night) { n.app.AwaitRestart(systemdtest.ExitCode) }, want: daemons.Verdict{Crashing: app}},
		"crashes":                   {update: crash, want: daemons.Verdict{Crashing: app}},
		"has just started":          {update: func(n *night) { n.app.Run(judgedAt) }, want: daemons.Verdict{Unsettled: app}},

		"worker ends a batch":                {update: func(n *night) { n.app.Restart(systemdtest.Success, judgedAt) }},
		"worker behind a socket":             {before: all(listen, func(n *night) { n.app.Run(recordedAt) }), update: func(n *night) { n.app.Run(judgedAt) }},
		"has a socket, and has just started": {before: listen, update: func(n *night) { n.app.Run(judgedAt) }, want: daemons.Verdict{Unsettled: app}},
		"worker pauses as before":            {before: exitAtOnce},
		"exits instead of starting":          {update: exitAtOnce, want: daemons.Verdict{Restarting: app}},
		"was flaky, and crashes":             {before: crashed, update: crash, want: daemons.Verdict{Restarting: app}},
		"was flaky, and dies":                {before: crashed, update: breakApp, starts: 1, want: dead},
		"was crashing already":               {before: func(n *night) { n.app.Restart(systemdtest.Signal, recordedAt) }, update: breakApp},
		"had failed":                         {before: breakApp},
		"crashes with the handover":          {handover: crash, update: breakApp, starts: 1, want: dead},
		"fails with the handover":            {handover: func(n *night) { n.app.Fail() }, starts: 1},
		"stops with the handover":            {handover: stop, want: dead},
		"not enabled, stops with it":         {before: disable, handover: stop, want: dead},
		"follows the elected service":        {before: followDB, handover: stop},
		"drained, and not started":           {drain: stop, want: dead},
		"drained with a queued stop":         {drain: func(n *night) { n.app.HasJob = true }, update: all(func(n *night) { n.app.HasJob = false }, stop), want: dead},

		"new, and fails":    {before: stop, update: breakApp, starts: 1, want: dead},
		"new, and finishes": {before: stop, update: func(n *night) { n.app.Run(installedAt) }, afterHooks: stop},

		"removed":  {update: all(stop, func(n *night) { n.app.Load = systemdtest.NotFound }), want: left},
		"masked":   {update: all(breakApp, func(n *night) { n.app.Load = systemdtest.Masked }), want: left},
		"disabled": {update: all(stop, disable), want: dead},

		"disabled, and down after the reboot": {update: disable, afterHooks: all(reboot, stop), want: dead},
		"its target is disabled, and still active": {
			before: func(n *night) { n.app.WantedBy = []string{n.systemd.Add("app.target").Enable().ID} },
			update: func(n *night) { n.systemd.Add("app.target").WantedBy = nil }, want: daemons.Verdict{Disabled: app},
		},
		"its target was started by hand": {
			before: func(n *night) { n.app.WantedBy = []string{n.systemd.Add("app.target").ID} }, update: all(reboot, stop, disable), want: left,
		},

		"runtime link, gone after the reboot":  {before: linkAtRuntime, update: all(reboot, stop, disable), want: left},
		"runtime link, fails after the reboot": {before: linkAtRuntime, update: all(reboot, stop, disable), afterHooks: breakApp, want: dead},
		"runtime link, removed after a stop":   {before: linkAtRuntime, drain: all(failStop, disable), want: left},
		"runtime link, cannot start":           {before: linkAtRuntime, update: breakApp, starts: 1, want: dead},
		"runtime link replaces its own":        {update: linkAtRuntime, want: daemons.Verdict{Disabled: app}},
		"runtime link, and an enabled unit wants it": {
			before: all(linkAtRuntime, func(n *night) { n.app.WantedBy = []string{"multi-user.target", n.db.ID} }),
			update: all(reboot, stop, disable), want: dead,
		},

		"helper rests with its owner":     {before: helpDB, afterHooks: all(stop, stopDB)},
		"helper is tried after an update": {before: helpDB, update: all(stop, stopDB), starts: 2},
		"helper fails":                    {before: helpDB, afterHooks: all(breakApp, stopDB), want: dead},
		"helper crashes, and its owner ends": {
			before: helpDB, afterHooks: all(stop, stopDB, func(n *night) { n.app.Result = systemdtest.ExitCode }), want: dead,
		},
		"disabled, and part of an idle service": {
			before: all(helpDB, func(n *night) { n.app.Enable() }), afterHooks: all(stop, disable, stopDB), want: dead,
		},
		"bound to an enabled service with a socket": {
			before: all(helpDB, func(n *night) { n.db.Enable() }), afterHooks: all(stop, stopDB), want: dead,
		},
		"helper ends without its owner": {before: helpDB, afterHooks: stop, want: dead},
		"helper of an owner that crashes": {
			before: helpDB, afterHooks: all(stop, func(n *night) { n.db.Fail() }), want: daemons.Verdict{Dead: []string{"app.service", "db.service"}},
		},
		"helper of an owner without its socket": {
			before: helpDB, afterHooks: all(stop, stopDB, stopSocket), want: daemons.Verdict{Dead: []string{"app.service", "db.service"}},
		},
		"enabled, and bound to an idle service": {
			before: all(helpDB, func(n *night) { n.app.Enable() }), afterHooks: all(stop, stopDB), want: dead,
		},

		"failed in a stop before the update":  {before: failStop},
		"failed in a stop, and started by it": {before: failStop, update: breakApp, starts: 1, want: dead},
		"fails in a stop by the update":       {update: failStop, starts: 1},
		"fails in a stop in the soak":         {afterHooks: failStop, want: dead},

		"not enabled, and moved by the drain": {before: disable, drain: stop, want: left},
		"not enabled, with its socket":        {before: all(disable, listen, disableSocket), update: all(stop, stopSocket), want: dead},
		"not enabled, and finishes later":     {before: disable, afterHooks: stop, want: left},
		"not enabled, and fails":              {before: disable, update: breakApp, want: dead},
		"not enabled, stopped with database":  {before: all(disable, requireDB), update: all(stop, restartDB), want: dead},
		"not enabled, restarted, exits":       {before: disable, update: func(n *night) { n.app.Run(installedAt) }, afterHooks: stop, want: dead},
		"not enabled, after a reboot":         {before: all(disable, requireDB), update: all(reboot, stop, restartDB), want: left},
		"not enabled, its hook fails":         {before: disable, drain: stop, update: reboot, afterHooks: breakApp, want: dead},
		"enabled through another unit": {
			before: func(n *night) { n.app.WantedBy = []string{n.db.ID} }, update: all(reboot, stop), starts: 1,
		},

		"idle after the update":                  {before: all(disable, listen), update: all(reboot, stop), starts: 1},
		"idle, and its dependency fails":         {before: all(listen, requireLoader), afterHooks: all(stop, failLoader), want: dead},
		"drained, and its dependency fails":      {before: all(listen, requireLoader), drain: stop, update: failLoader, want: dead},
		"with a timer, and its dependency fails": {before: all(addTimer, requireLoader), update: all(stop, failLoader), want: dead},
		"with a timer, and its dependency ends":  {before: all(addTimer, requireLoader), update: stop},
		"idle later":                             {before: listen, afterHooks: stop},
		"loses its socket":                       {before: listen, afterHooks: all(stop, func(n *night) { n.systemd.Add("app.socket").Fail() }), want: dead},

		"oneshot":                     {before: func(n *night) { n.app.OneShot = true }, update: breakApp},
		"with a timer, fails":         {before: all(disable, addTimer), update: breakApp, want: dead},
		"with a timer, ends":          {before: addTimer, update: stop},
		"with an elapsed timer, ends": {before: addTimer, update: all(stop, func(n *night) { n.timer.Activity = systemdtest.TimerElapsed }), want: dead},
		"from systemd-run":            {before: func(n *night) { n.app.IsTransient = true }, update: breakApp},
		"job under a lock":            {before: all(disable, func(n *night) { n.app.Command = "/usr/bin/coordctl run" }), update: breakApp},
		"login":                       {before: func(n *night) { n.app = n.systemd.Add("user@1000.service") }, update: breakApp},

		"elected, and fails here":   {before: elect(standby.BackingOff), update: breakApp, want: dead},
		"elected, and runs nowhere": {before: all(disable, elect(standby.Leading)), update: all(reboot, stop), want: dead},
		"elected, and stands by":    {before: elect(standby.Ready), update: stop},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.before.take(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			c.handover.take(n)
			list = must.Get(n.NoteHandover(t.Context(), list, recordedAt))
			c.drain.take(n)
			must.Succeed(n.NoteDrain(t.Context(), list))

			c.update.take(n)
			list = must.Get(n.AddNew(t.Context(), list, installedAt))
			must.Get(n.Start(t.Context(), list))
			c.afterHooks.take(n)
			must.Get(n.Start(t.Context(), list))

			got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt))
			if !reflect.DeepEqual(got, c.want) || len(n.systemd.Started) != c.starts {
				t.Errorf("the verdict is %+v after the starts %q, want %+v after %d", got, n.systemd.Started, c.want, c.starts)
			}
		})
	}
}

func newNight(t *testing.T) *night {
	systemd := &systemdtest.Manager{}
	return &night{
		T:       t,
		Machine: daemons.Machine{Systemd: systemd, BootID: "first"},
		systemd: systemd,
		app:     systemd.Add("app.service").Enable(),
		db:      systemd.Add("db.service").Enable(),
	}
}

// retry follows checks that have reported the failing daemons.
func retry(list daemons.List) {
	list.NoteJudged()
	list.NoteRetry()
}

// drainDB records the daemons, and stops db with a hook.
func (n *night) drainDB() daemons.List {
	list := must.Get(n.Record(n.Context(), nil, recordedAt))
	n.IsDrained = true
	n.db.Stop()
	must.Succeed(n.NoteDrain(n.Context(), list))
	return list
}

func TestStartsAroundTheHooks(t *testing.T) {
	for name, c := range map[string]struct {
		dependency                step
		startsDrained, startsEver int
	}{
		"a start would undo the drain":          {requireDB, 0, 1},
		"it needs the database, without a word": {nil, 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.dependency.take(n)
			list := n.drainDB()
			n.app.Break()

			for _, want := range []int{c.startsDrained, c.startsEver} {
				must.Get(n.Start(t.Context(), list))
				must.Get(n.Start(t.Context(), list))
				if got := n.systemd.Started; len(got) != want || slices.Contains(got, n.db.ID) {
					t.Fatalf("the starts are %q, want %d of app", got, want)
				}
				n.IsDrained = false
			}
		})
	}
}

func TestRetryWithADaemonThatTheAgentMayNotStart(t *testing.T) {
	app := []string{"app.service"}
	for name, c := range map[string]struct {
		before, handover, update step
		want                     daemons.Verdict
	}{
		"not enabled, and has ended":  {before: disable, update: stop, want: daemons.Verdict{Left: app}},
		"not enabled, and has failed": {before: disable, update: breakApp, want: daemons.Verdict{Dead: app}},
		"disabled by its package":     {update: all(breakApp, disable), want: daemons.Verdict{Left: app}},
		"stopped with the handover":   {handover: stop, want: daemons.Verdict{Dead: app}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.before.take(n)

			var list daemons.List
			for _, at := range []time.Time{recordedAt, installedAt} {
				retry(list)
				list = must.Get(n.Record(t.Context(), list, at))
				c.handover.take(n)
				list = must.Get(n.NoteHandover(t.Context(), list, at))
				must.Succeed(n.NoteDrain(t.Context(), list))
				c.update.take(n)
				must.Get(n.Start(t.Context(), list))
			}

			want := c.want
			if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !reflect.DeepEqual(got, want) || len(n.systemd.Started) > 0 {
				t.Errorf("the verdict is %+v after the starts %q, want %+v after none", got, n.systemd.Started, want)
			}
		})
	}
}

func TestRecordOnADrainedMachine(t *testing.T) {
	n := newNight(t)
	list := n.drainDB()
	page := n.systemd.Add("maintenance-page.service")
	n.app.AwaitRestart(systemdtest.Success)

	list = must.Get(n.Record(t.Context(), list, installedAt))
	must.Succeed(n.NoteDrain(t.Context(), list))
	page.Fail()
	must.Get(n.Start(t.Context(), list))

	want := daemons.Verdict{Dead: []string{n.db.ID}, Restarting: []string{n.app.ID}}
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !reflect.DeepEqual(got, want) || len(n.systemd.Started) > 0 {
		t.Errorf("the verdict is %+v after the starts %q, want %+v after none", got, n.systemd.Started, want)
	}
}

// The retry excuses only what the operator has seen.
func TestPackageOfARetryCannotExcuseItsDaemon(t *testing.T) {
	n := newNight(t)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	n.app.Break()

	list = must.Get(n.Record(t.Context(), list, installedAt))
	disable(n)
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !slices.Equal(got.Dead, []string{n.app.ID}) {
		t.Errorf("the verdict is %+v, want a dead app", got)
	}
}

func TestOnlyARetryExcusesADisabledDaemon(t *testing.T) {
	for name, update := range map[string]step{
		"it runs":                disable,
		"it is down":             all(stop, disable),
		"it is unlinked":         unlink,
		"it has a socket":        all(listen, stop, disable, stopSocket, disableSocket),
		"it has a name on D-Bus": all(stop, disable, func(n *night) { n.app.BusName = "org.example.App" }),
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			link(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			update(n)
			failing := func() []string { return must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)).Failing() }
			if got := failing(); !slices.Equal(got, []string{n.app.ID}) {
				t.Errorf("after the update, %q fail", got)
			}

			list = must.Get(n.Record(t.Context(), list, installedAt))
			if got := failing(); !slices.Equal(got, []string{n.app.ID}) {
				t.Errorf("in the next rollout, %q fail", got)
			}

			retry(list)
			list = must.Get(n.Record(t.Context(), list, installedAt))
			if got, runs := failing(), n.app.IsActive(); (len(got) > 0) != runs {
				t.Errorf("in a retry, %q fail; the daemon runs: %t", got, runs)
			}
		})
	}
}

func TestRetryExcusesNoCrashOfADaemonThatRunsDisabled(t *testing.T) {
	n := newNight(t)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	disable(n)

	retry(list)
	list = must.Get(n.Record(t.Context(), list, installedAt))
	breakApp(n)
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !slices.Equal(got.Dead, []string{n.app.ID}) {
		t.Errorf("the verdict is %+v, want a dead app", got)
	}
}

func TestDaemonThatARetryStartsLosesItsExcuse(t *testing.T) {
	for name, c := range map[string]struct {
		install step
		counts  bool
	}{
		"it is left alone": {func(*night) {}, false},
		"it runs":          {func(n *night) { n.app.Run(installedAt); n.app.StartedAt = installedAt }, true},
		"it fails again":   {func(n *night) { n.app.StartedAt = installedAt }, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			all(breakApp, disable)(n)
			retry(list)
			list = must.Get(n.Record(t.Context(), list, recordedAt))

			c.install(n)
			list = must.Get(n.AddNew(t.Context(), list, installedAt))
			if failing := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)).Failing(); (len(failing) > 0) != c.counts {
				t.Errorf("%q fail, want app among them: %t", failing, c.counts)
			}
		})
	}
}

func TestDaemonWhoseLinkedFileIsRemovedHasLeft(t *testing.T) {
	n := newNight(t)
	file := link(n)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	unlink(n)
	must.Succeed(os.Remove(file))
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !reflect.DeepEqual(got, daemons.Verdict{Left: []string{n.app.ID}}) {
		t.Errorf("the verdict is %+v, want that app has left", got)
	}
}

func TestDaemonThatIsLinkedThroughAVersionedFolderHasNotLeft(t *testing.T) {
	n := newNight(t)
	current := filepath.Join(t.TempDir(), "app")
	install := func() (folder string) {
		folder = t.TempDir()
		must.Succeed(os.WriteFile(filepath.Join(folder, n.app.ID), nil, 0o600))
		must.Succeed(os.RemoveAll(current))
		must.Succeed(os.Symlink(folder, current))
		return folder
	}
	first := install()
	n.app.File = filepath.Join(t.TempDir(), n.app.ID)
	must.Succeed(os.Symlink(filepath.Join(current, n.app.ID), n.app.File))
	list := must.Get(n.Record(t.Context(), nil, recordedAt))

	unlink(n)
	must.Succeed(os.RemoveAll(first))
	install()
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !slices.Equal(got.Dead, []string{n.app.ID}) {
		t.Errorf("the verdict is %+v, want a dead app", got)
	}
}

func TestReportNamesADaemonWhoseCrashesDoNotCount(t *testing.T) {
	n := newNight(t)
	crashed(n)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	if got := n.Warnings(t.Context(), list, judgedAt); len(got) != 1 || !strings.HasSuffix(got[0], "do not stop it: app.service") {
		t.Errorf("the warnings are %q", got)
	}
}

func TestDaemonThatIsEnabledAgainLosesItsExcuse(t *testing.T) {
	n := newNight(t)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	all(breakApp, disable)(n)
	retry(list)
	list = must.Get(n.Record(t.Context(), list, installedAt))

	n.app.Enable()
	list = must.Get(n.Record(t.Context(), list, installedAt))
	all(stop, disable)(n)
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !slices.Equal(got.Dead, []string{n.app.ID}) {
		t.Errorf("the verdict is %+v, want a dead app", got)
	}
}

func TestCanaryNamesItsStoppedDaemonEachNight(t *testing.T) {
	t.Run("clean stop", func(t *testing.T) { checkStoppedDaemon(t, stop) })
	t.Run("failed stop", func(t *testing.T) { checkStoppedDaemon(t, failStop) })
}

func checkStoppedDaemon(t *testing.T, stop step) {
	n := newNight(t)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	stop(n)
	for range 2 {
		n.Vouched.Add(list)
		list = must.Get(n.Record(t.Context(), nil, recordedAt))
		list = must.Get(n.AddNew(t.Context(), list, installedAt))
		if started := must.Get(n.Start(t.Context(), list)); len(started) > 0 {
			t.Errorf("%q were started", started)
		}
		if got := n.Warnings(t.Context(), list, judgedAt); len(got) != 1 || !strings.HasSuffix(got[0], "have not tried the update: app.service") {
			t.Errorf("the warnings are %q", got)
		}
	}

	// It counts if the installation starts it.
	n.app.StartedAt = installedAt
	breakApp(n)
	list = must.Get(n.AddNew(t.Context(), list, installedAt))
	if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !slices.Equal(got.Dead, []string{n.app.ID}) {
		t.Errorf("the verdict is %+v, want a dead app", got)
	}
}

func TestCanaryStartsADaemonWhoseDependencyHadFailed(t *testing.T) {
	n := newNight(t)
	n.Vouched.Ran = []string{n.app.ID}
	all(requireLoader, stop, failLoader)(n)

	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	list = must.Get(n.NoteHandover(t.Context(), list, recordedAt))
	if started := must.Get(n.Start(t.Context(), list)); !slices.Equal(started, []string{n.app.ID}) {
		t.Errorf("%q were started, want app", started)
	}
}

func TestCanaryDoesNotMissANewServiceThatHasFinished(t *testing.T) {
	for code, counts := range map[int32]bool{0: false, 1: true} {
		n := newNight(t)
		n.Vouched.Add(must.Get(n.AddNew(t.Context(), nil, installedAt)))
		n.app.Exit(code)

		list := must.Get(n.Record(t.Context(), nil, judgedAt))
		if slices.Contains(n.failing(list), n.app.ID) != counts || list.HasFailed() != counts {
			t.Errorf("after the exit code %d, the list is %+v; want that app counts: %t", code, list, counts)
		}
	}
}

func TestDaemonThatWaitsForAConnection(t *testing.T) {
	app, socket, both := []string{"app.service"}, []string{"app.socket"}, []string{"app.service", "app.socket"}
	for name, c := range map[string]struct {
		before, update step
		starts         []string
		want           daemons.Verdict
	}{
		"left alone":            {},
		"gets a connection":     {update: func(n *night) { n.socket.Run(installedAt); n.app.Run(installedAt.Add(time.Second)) }},
		"stopped":               {update: stopSocket, starts: socket},
		"disabled":              {update: disableSocket, want: daemons.Verdict{Disabled: both}},
		"disabled and stopped":  {update: all(disableSocket, stopSocket), want: daemons.Verdict{Dead: both}},
		"fails on a connection": {update: breakApp, starts: app, want: daemons.Verdict{Dead: app}},
		"fails, and gets the next one": {
			update: func(n *night) { n.app.Run(judgedAt); n.app.LastResult = systemdtest.ExitCode }, want: daemons.Verdict{Crashing: app},
		},
		"exits, and gets the next one": {update: func(n *night) { n.app.Run(installedAt.Add(time.Second)); n.app.LastResult = systemdtest.Success }},
		"could never start":            {before: all(requireLoader, failLoader)},
		"was not enabled":              {before: disableSocket, update: stopSocket},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			all(stop, disable, listen)(n)
			n.socket.Activity, n.socket.Activates = systemdtest.Listening, app
			c.before.take(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			must.Succeed(n.NoteDrain(t.Context(), list))

			c.update.take(n)
			started := must.Get(n.Start(t.Context(), list))
			got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt))
			if !reflect.DeepEqual(got, c.want) || !slices.Equal(started, c.starts) {
				t.Errorf("the verdict is %+v after the starts %q, want %+v after %q", got, started, c.want, c.starts)
			}
		})
	}
}

func TestWhatACanaryMustRun(t *testing.T) {
	for name, c := range map[string]struct {
		lastNight, since step
		counts           bool
	}{
		"has failed":         {since: breakApp, counts: true},
		"keeps crashing":     {since: func(n *night) { n.app.Restart(systemdtest.Signal, recordedAt) }, counts: true},
		"was stopped":        {since: stop},
		"failed in a stop":   {since: failStop},
		"has exited with 0":  {since: func(n *night) { n.app.Exit(0) }, counts: true},
		"lost its process":   {since: func(n *night) { n.app.Activity = systemdtest.Exited }, counts: true},
		"failure was reset":  {since: func(n *night) { n.app.Exit(1) }, counts: true},
		"dependency stopped": {lastNight: requireDB, since: all(stop, func(n *night) { n.db.FailStop() })},
		"dependency failed":  {lastNight: requireLoader, since: all(stop, failLoader), counts: true},
		"failed, disabled":   {since: all(breakApp, disable)},
		"had failed before":  {lastNight: breakApp},
		"was not enabled":    {lastNight: disable, since: all(breakApp, func(n *night) { n.app.Enable() })},
		"has a timer":        {lastNight: addTimer, since: breakApp},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.lastNight.take(n)
			n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt.Add(-24*time.Hour))))
			c.since.take(n)

			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			failing := must.Get(n.Judge(t.Context(), list, recordedAt.Add(-time.Second), judgedAt)).Failing()
			if got := slices.Contains(failing, n.app.ID); got != c.counts || list.HasFailed() != c.counts {
				t.Errorf("the failing daemons are %q with the list %+v; want app among them: %t", failing, list, c.counts)
			}
		})
	}
}

func TestCanaryDoesNotMissAHelperThatRests(t *testing.T) {
	n := newNight(t)
	helpDB(n)
	n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt)))
	n.app.Exit(0)
	stopDB(n)

	if list := must.Get(n.Record(t.Context(), nil, judgedAt)); list.Has(n.app.ID) {
		t.Errorf("the list is %+v, want none with the helper", list)
	}
}

// Release 8 took a daemon with a runtime link for enabled, and its update can install this release.
func TestListOfRelease8(t *testing.T) {
	const saved = `[{"name":"app.service","recorded_at":"2020-01-01T02:00:00Z","boot_id":"first","starts_at_boot":true}]`
	app := []string{"app.service"}
	for name, c := range map[string]struct {
		installed, later step
		want             daemons.Verdict
	}{
		"runtime link":              {installed: linkAtRuntime},
		"runtime link and a reboot": {installed: linkAtRuntime, later: all(reboot, stop, disable), want: daemons.Verdict{Left: app}},
		"disabled":                  {installed: disable, want: daemons.Verdict{Disabled: app}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			var list daemons.List
			must.Succeed(json.Unmarshal([]byte(saved), &list))
			c.installed(n)
			if c.later != nil {
				list = must.Get(n.AddNew(t.Context(), list, installedAt))
				c.later(n)
			}

			if got := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)); !reflect.DeepEqual(got, c.want) {
				t.Errorf("the verdict is %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestAdviceForADisabledDaemon(t *testing.T) {
	for name, c := range map[string]struct {
		before, update step
		want           string
	}{
		"ordinary": {nil, disable, "stop it here, disable and stop it on"},
		"socket":   {listen, all(disable, disableSocket), "stop it and app.socket here, disable and stop them on"},
		"D-Bus":    {func(n *night) { n.app.BusName = "org.example.App" }, disable, "mask it if D-Bus starts it again"},
		"bound":    {all(helpDB, func(n *night) { n.app.Enable() }), disable, "app.service was disabled"},
		"helper":   {helpDB, disableSocket, "db.service was disabled"},
	} {
		n := newNight(t)
		c.before.take(n)
		list := must.Get(n.Record(t.Context(), nil, recordedAt))
		c.update(n)
		if got := n.Explain(t.Context(), list, n.app.ID); !strings.Contains(got, c.want) {
			t.Errorf("%s: the advice is %q, want %q in it", name, got, c.want)
		}
	}
}

// judgeAfterReboot returns the failing daemons of a night whose installation is followed by a reboot.
func (n *night) judgeAfterReboot(install, boot step) []string {
	list := must.Get(n.Record(n.Context(), nil, recordedAt))
	must.Succeed(n.NoteDrain(n.Context(), list))
	install.take(n)
	list = must.Get(n.AddNew(n.Context(), list, installedAt))

	reboot(n)
	boot.take(n)
	must.Get(n.Start(n.Context(), list))
	return must.Get(n.Judge(n.Context(), list, installedAt, judgedAt)).Failing()
}

func TestStoppedDaemonCountsWhenTheBootStartsIt(t *testing.T) {
	for name, c := range map[string]struct {
		boot  step
		fails bool
	}{
		"it fails": {breakApp, true},
		"it runs":  {func(n *night) { n.app.Run(installedAt) }, false},
	} {
		n := newNight(t)
		n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt.Add(-24*time.Hour))))
		failStop(n)

		if failing := n.judgeAfterReboot(nil, c.boot); slices.Contains(failing, n.app.ID) != c.fails {
			t.Errorf("%s: the failing daemons are %q", name, failing)
		}
	}
}

func TestStoppedDaemonCountsWhenAConnectionStartsIt(t *testing.T) {
	n := newNight(t)
	listen(n)
	n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt.Add(-24*time.Hour))))
	failStop(n)
	list := must.Get(n.Record(t.Context(), nil, recordedAt))
	list = must.Get(n.AddNew(t.Context(), list, installedAt))
	must.Get(n.Start(t.Context(), list))

	// It fails only on a connection, so another start would succeed.
	n.app.StartedAt = judgedAt
	n.app.Fail()
	must.Get(n.Start(t.Context(), list))
	if failing := must.Get(n.Judge(t.Context(), list, installedAt, judgedAt)).Failing(); !slices.Contains(failing, n.app.ID) {
		t.Errorf("the failing daemons are %q", failing)
	}
}

func TestRebootDoesNotHideAFailureInTheInstallation(t *testing.T) {
	failOnce := func(n *night) { n.app.Fail() }
	onBus := all(disable, func(n *night) { n.app.BusName = "org.example.App" })
	for name, c := range map[string]struct {
		before, install step
		starts          int
		fails           bool
	}{
		"runtime link, broken":       {linkAtRuntime, breakApp, 1, true},
		"runtime link, failed once":  {linkAtRuntime, failOnce, 1, false},
		"runtime link, kept running": {linkAtRuntime, nil, 0, false},
		"on D-Bus, broken":           {onBus, breakApp, 1, true},
		"on D-Bus, failed once":      {onBus, failOnce, 1, false},
		"not enabled, failed":        {disable, failOnce, 0, false},
		"not enabled, kept running":  {disable, nil, 0, false},
	} {
		n := newNight(t)
		c.before(n)

		failing := n.judgeAfterReboot(c.install, all(stop, disable))
		if slices.Contains(failing, n.app.ID) != c.fails || len(n.systemd.Started) != c.starts {
			t.Errorf("%s: the failing daemons are %q after the starts %q", name, failing, n.systemd.Started)
		}
	}
}
