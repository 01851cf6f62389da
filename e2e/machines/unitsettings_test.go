//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"
)

// unitSetting is a row of TestSecondDayOfUnitSettings. Its lines follow those of each unitKind. OUT is the unit's own output file.
type unitSetting struct {
	name, lines string
	conflict    string // what coordctl status must name for a service
	since       int    // the first version of systemd that knows it
}

// unitKind is a column of TestSecondDayOfUnitSettings.
type unitKind struct {
	name, holder, lines string
	exitCode            int
}

func unitSettings() []unitSetting {
	const root = "RootDirectory=/srv/root\nBindReadOnlyPaths=/usr\n"
	return []unitSetting{
		{name: "path", lines: "Environment=PATH=/venv/bin"},
		{name: "search", lines: "ExecSearchPath=/venv/bin", since: 250},
		{name: "user", lines: "User=nobody\nProtectSystem=strict"},
		{name: "nouser", lines: "User=missing"},
		{name: "directory", lines: "WorkingDirectory=/var/lib"},
		{name: "nodirectory", lines: "WorkingDirectory=/missing"},
		{name: "root", lines: root, conflict: "RootDirectory="},
		{name: "startroot", lines: root + "RootDirectoryStartOnly=yes"},
		{name: "tmpfs", lines: "TemporaryFileSystem=/var:ro"},
		{name: "file", lines: "StandardOutput=file:OUT"},
		{name: "truncate", lines: "StandardOutput=truncate:OUT", conflict: "StandardOutput=truncate:", since: 248},
		{name: "errors", lines: "StandardError=truncate:OUT\nStandardOutput=null", conflict: "StandardError=truncate:", since: 248},
		{name: "mended", lines: "StandardOutput=truncate:OUT\nStandardOutput=append:OUT"},
	}
}

func unitKinds() []unitKind {
	return []unitKind{
		{name: "job", holder: "lock-timer"},
		{name: "retried", holder: "lock-timer", lines: "Restart=on-failure", exitCode: 3},
		{name: "service", holder: "lock-leader"},
		{name: "broken", holder: "lock-leader", exitCode: 3},
	}
}

// TestSecondDayOfUnitSettings runs each kind of unit with each setting twice: under its holder, and under plain systemd.
func TestSecondDayOfUnitSettings(t *testing.T) {
	s := newServices(t)
	version := s.systemdVersion()
	s.sh(s.a, "mkdir -p /run/out /srv/root/usr; for d in bin lib lib64; do cp -a /$d /srv/root/ --no-dereference; done")
	s.a.WriteFile("/etc/systemd/system/failed@.service", "[Service]\nType=oneshot\nExecStart=/bin/touch /run/out/%i.failed\n")

	for _, setting := range unitSettings() {
		if version < setting.since {
			continue
		}
		var holders []string
		for _, kind := range unitKinds() {
			holders = append(holders, kind.holder+"@"+s.writeTwins(setting, kind))
		}
		s.sh(s.a, "systemctl enable "+strings.Join(holders, " "))

		for _, kind := range unitKinds() {
			s.compareTwins(setting, kind)
		}
		s.sh(s.a, "systemctl disable --now "+strings.Join(holders, " "))
	}
}

func (s *services) systemdVersion() (version int) {
	_, err := fmt.Sscanf(s.sh(s.a, "systemctl --version"), "systemd %d", &version)
	if err != nil {
		s.Fatal(err)
	}
	return version
}

// writeTwins writes a unit and its twin plain-NAME, and returns the name.
func (s *services) writeTwins(setting unitSetting, kind unitKind) string {
	const unit = `[Unit]
OnFailure=failed@%%N.service
StartLimitIntervalSec=1h
StartLimitBurst=3
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo "$$(/usr/bin/id -u) $$PWD $$PATH" >&2; exit %d'
StandardOutput=append:OUT
%s
%s
`
	name := setting.name + "-" + kind.name
	text := strings.ReplaceAll(fmt.Sprintf(unit, kind.exitCode, kind.lines, setting.lines), "OUT", "/run/out/%N")
	s.a.WriteFile("/etc/systemd/system/"+name+".service", text)
	s.a.WriteFile("/etc/systemd/system/plain-"+name+".service", text)
	s.a.WriteFile("/etc/systemd/system/"+name+".timer", "[Timer]\nOnCalendar=2199-01-01 UTC\n")
	s.a.WriteFile("/run/out/"+name, "")
	s.a.WriteFile("/run/out/plain-"+name, "")
	s.a.WriteFile("/etc/locksmith/services/"+name+".env", "LOCKSMITHCTL_SECRET_FILE="+secretFile+"\n")
	return name
}

// compareTwins checks that both units write the same, and that both trigger OnFailure= or neither does.
func (s *services) compareTwins(setting unitSetting, kind unitKind) {
	name := setting.name + "-" + kind.name
	s.sh(s.a, "systemctl start --no-block plain-"+name)
	state := s.await(s.a, "systemctl show plain-"+name+" -p ActiveState -p Job | xargs | grep -xE '(Job= )?ActiveState=(inactive|failed)( Job=)?'")
	hasFailed := strings.Contains(state, "failed")

	outcome := "cat /run/out/%s; "
	if kind.holder == "lock-timer" {
		s.runJobTwin(name, hasFailed)
	} else {
		s.runServiceTwin(name, setting.conflict, hasFailed)
		outcome = "uniq /run/out/%s; " // the leader tries again after a failure
	}

	outcome += "ls /run/out | grep -cx %[1]s.failed || true"
	s.await(s.a, "! systemctl list-jobs | grep failed@")
	if got, want := s.sh(s.a, fmt.Sprintf(outcome, name)), s.sh(s.a, fmt.Sprintf(outcome, "plain-"+name)); got != want {
		s.Errorf("the output and the failures of %s are\n%s\nand under plain systemd\n%s", name, got, want)
	}
}

func (s *services) runJobTwin(name string, fails bool) {
	result := "succeeded"
	if fails {
		result = "failed"
	}

	s.sh(s.a, "systemctl start "+name+".timer; systemctl start --no-block "+name)
	s.await(s.a, "coordctl jobs "+name+"; coordctl jobs "+name+" | grep -c '^by hand .* "+result+"' | grep -x 1")
	s.sh(s.a, "systemctl stop "+name+".timer")
}

func (s *services) runServiceTwin(name, conflict string, fails bool) {
	status := "leading since [^;]*$"
	if fails || conflict != "" {
		status = "backing off"
	}

	s.sh(s.a, "systemctl start lock-leader@"+name)
	s.await(s.a, "journalctl --unit lock-leader@"+name+" | grep '"+status+"'")
	switch {
	case conflict != "":
		s.awaitProblem("service_setting_conflict", name+".service counts as a failure, because of its "+conflict)
	case !fails:
		s.sh(s.a, "! coordctl status | grep -F "+name+".service")
	}
	s.sh(s.a, "systemctl stop lock-leader@"+name)
}
