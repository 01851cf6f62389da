package daemons_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func onBus(n *night) { n.app.BusName = "org.example.App" }

// orderStop is systemctl stop.
func orderStop(n *night) {
	n.app.Stop()
	n.app.WasStopped = true
}

func TestCanaryWithAStoppedDaemonThatStartsOnDemand(t *testing.T) {
	for name, c := range map[string]struct{ before, stop step }{
		"stopped with its socket":        {listen, all(orderStop, stopSocket)},
		"exited before its socket stops": {listen, all(func(n *night) { n.app.Exit(0) }, stopSocket)},
		"with a name on D-Bus":           {onBus, orderStop},
		"with both":                      {all(listen, onBus), all(orderStop, stopSocket)},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			c.before(n)
			n.Vouched.Add(must.Get(n.Record(t.Context(), nil, recordedAt.Add(-24*time.Hour))))
			c.stop(n)

			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			started := must.Get(n.Start(t.Context(), list))
			if failing := n.failing(list); len(failing) > 0 || len(started) > 0 || list.HasFailed() {
				t.Errorf("%q fail after the starts %q, with the list %+v", failing, started, list)
			}
			if got := n.Warnings(t.Context(), list, judgedAt); len(got) != 1 || !strings.HasSuffix(got[0], "have not tried the update: app.service") {
				t.Errorf("the warnings are %q", got)
			}

			if failing := n.judgeAfterReboot(nil, breakApp); !slices.Equal(failing, []string{n.app.ID}) {
				t.Errorf("%q fail after a boot in which app has crashed", failing)
			}
		})
	}
}

func TestCanaryMissesADaemonWhoseSocketHasFailed(t *testing.T) {
	n := newNight(t)
	listen(n)
	n.Vouched.Ran = []string{n.app.ID}
	n.app.Exit(0)
	n.socket.Fail()

	if got := n.failing(must.Get(n.Record(t.Context(), nil, recordedAt))); !slices.Equal(got, []string{n.app.ID}) {
		t.Errorf("%q fail, want app", got)
	}
}

// The journal shows the last crash of a daemon with a socket, whoever has started it since.
func TestRepairedDaemonWithASocket(t *testing.T) {
	nextNight := judgedAt.Add(10 * time.Minute)
	stopBoth := all(orderStop, stopSocket)

	for name, c := range map[string]struct {
		ranFor           time.Duration
		meanwhile, night step
		counts           bool
	}{
		"an operator stops it":        {ranFor: time.Minute, meanwhile: stopBoth},
		"an operator disables it":     {ranFor: time.Minute, meanwhile: all(stopBoth, disable, disableSocket)},
		"stopped between two crashes": {ranFor: time.Second, meanwhile: stopBoth, counts: true},
		"it fails again":              {ranFor: time.Minute, meanwhile: breakApp, counts: true},
		"the next night stops it":     {ranFor: time.Minute, night: stopBoth, counts: true},
		"it crashes in the next soak": {ranFor: time.Minute, night: func(n *night) { n.app.Run(nextNight.Add(time.Second)) }, counts: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			listen(n)
			list := must.Get(n.Record(t.Context(), nil, recordedAt))
			n.app.Run(judgedAt)
			n.app.LastResult = systemdtest.ExitCode
			list = saveAndLoad(must.Get(n.Unpassed(t.Context(), list, judgedAt.Add(c.ranFor))))

			c.meanwhile.take(n)
			list = must.Get(n.Record(t.Context(), list, nextNight))
			c.night.take(n)

			failing := must.Get(n.Judge(t.Context(), list, nextNight, nextNight.Add(time.Minute))).Failing()
			if slices.Contains(failing, n.app.ID) != c.counts || list.Has(n.app.ID) != c.counts {
				t.Errorf("%q fail with the list %+v, want app in both: %t", failing, list, c.counts)
			}
		})
	}
}
