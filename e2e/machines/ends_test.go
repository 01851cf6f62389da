//go:build long

package machines_test

import (
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// service is a unit of a program that runs until something ends it.
type service struct {
	unit     string
	settings string // its file
	runs     string // settings with which it runs
}

// end is one way in which the program of a unit ends.
type end struct {
	name      string // of a copy of the unit, which has its own journal
	of        *service
	settings  string
	by        []string // the command of systemctl that ends the program; nil: it ends by itself
	isRefused bool     // systemctl start fails
	again     bool     // systemd starts the program again
}

// TestEndsOfUnits: systemd starts a program again after a failure, and only then.
func TestEndsOfUnits(t *testing.T) {
	agent := &service{"locksmithd.service", "/etc/locksmith/locksmithd.yaml", "strategy: reboot\n"}
	store := &service{"coordd.service", "/etc/coordd/coordd.env", ""}
	const rebootsAtOnce = "strategy: reboot\nreboot: {command: [\"true\"]}\ntriggers: {sentinel_command: [\"true\"]}\n" +
		"health: {boot_complete: false, stable_for: 0s}\npoll: 100ms\nblockers: {inhibitors: false, users: {block: false}}\n"
	f := newFleet(t)
	m := f.Add(machines.Spec{
		Name:     "m1",
		Programs: map[string]string{"/usr/bin/locksmithd": testenv.Program(t, "locksmithd"), "/usr/bin/coordd": testenv.Program(t, "coordd")},
		Files:    map[string]string{"/usr/lib/sysusers.d/coordd.conf": deployed(t, "coordd-sysusers.conf")},
	})
	m.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	for _, e := range []end{
		{name: "off", of: agent, settings: "strategy: off\n"},
		{name: "rebooted", of: agent, settings: rebootsAtOnce},
		{name: "stopped", of: agent, settings: agent.runs, by: []string{"stop"}},
		{name: "killed", of: agent, settings: agent.runs, by: []string{"kill", "--signal=KILL"}, again: true},
		{name: "hangs", of: agent, settings: agent.runs, by: []string{"kill", "--signal=ABRT"}, again: true}, // as the watchdog does
		{name: "misconfigured", of: agent, settings: "poll: soon\n", isRefused: true, again: true},
		{name: "stopped-store", of: store, by: []string{"stop"}},
		{name: "killed-store", of: store, by: []string{"kill", "--signal=KILL"}, again: true},
		{name: "misconfigured-store", of: store, settings: "COORDD_MAX_TXN_OPS=many\n", isRefused: true, again: true},
		{name: "exported-setting", of: store, settings: "export COORDD_JOIN=127.0.0.1\n", isRefused: true, again: true},
		{name: "overridden-setting", of: store, settings: "COORDD_ZONE=a\nCOORDD_ZONE='rack 7'\r\n", by: []string{"stop"}},
		{name: "swallowed-setting", of: store, settings: "TZ=\"UTC\nCOORDD_JOIN=127.0.0.1\n", isRefused: true, again: true},
		{name: "byte-order-mark", of: store, settings: "\ufeffCOORDD_JOIN=127.0.0.1\n", isRefused: true, again: true},
	} {
		e.check(t, m)
	}
}

func (e *end) check(t *testing.T, m *machines.Machine) {
	t.Helper()
	unit := e.name + ".service"
	m.WriteFile("/etc/systemd/system/"+unit, deployed(t, e.of.unit))
	m.WriteFile("/etc/systemd/system/"+unit+".d/container.conf", deployed(t, "locksmithd-container.conf"))
	m.WriteFile(e.of.settings, e.settings)
	execute(t, m, "systemctl", "daemon-reload")
	if _, err := m.Exec(harness.WithTimeout(t, time.Minute), "systemctl", "start", unit); (err != nil) != e.isRefused {
		t.Errorf("%s: systemctl start returned %v", e.name, err)
	}
	if e.by != nil {
		execute(t, m, slices.Concat([]string{"systemctl"}, e.by, []string{unit})...)
	}
	says := "Deactivated successfully|Succeeded" // the latter in systemd 247
	if e.again {
		says = "Scheduled restart job, restart counter is at 1"
	}
	await(t, m, "journalctl --unit="+unit+" | grep -E '"+says+"'")
	if state := show(t, m, unit, "ActiveState"); !e.again && state != "inactive" {
		t.Errorf("%s: the unit is %s, want inactive", e.name, state)
	}
	m.WriteFile(e.of.settings, e.of.runs) // systemd starts the program again after the settings are corrected
	if e.again {
		m.WaitJournal(harness.WithTimeout(t, time.Minute), unit, "Started ")
	}
	execute(t, m, "systemctl", "stop", unit)
}
