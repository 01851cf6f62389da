package bus

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// Service is the state of a service, for a program that starts and stops it.
type Service struct {
	Unit
	HasJob   bool   // a start, a stop or a restart is queued or runs
	Restarts uint32 // by Restart=, since the last start by other means
	MainPID  uint32
	Starts   uint64         // differs after each start that has passed the unit's conditions
	Signal   syscall.Signal // that has ended the main process, or 0
	Cgroup   string         // path below the root of the hierarchy; "" without one
	Needs    []string       // the paths of ConditionPathExists=
	Triggers []string       // the sockets, timers and paths that start it

	PAMName                   string // its processes move into the cgroup of a session
	RefusesStart, RefusesStop bool   // RefuseManualStart= and RefuseManualStop=
}

// IsDown reports whether systemd does not run the service, and is not about to.
func (s *Service) IsDown() bool { return !s.HasJob && (s.Active == "inactive" || s.Active == "failed") }

// Codes of waitid(2) for a process that a signal has ended.
const killed, dumped = 2, 3

// Service reads the state of a service.
func (Systemd) Service(ctx context.Context, name string) (Service, error) {
	return readService(ctx, name, map[string]any{})
}

// readService also stores further properties in values, by name. Of another type of unit, it reads what all units have.
func readService(ctx context.Context, name string, values map[string]any) (s Service, err error) {
	var job struct {
		ID   uint32
		Path dbus.ObjectPath
	}
	var conditions []struct {
		Type              string
		Triggers, Negates bool
		Value             string
		State             int32
	}
	var code int32
	maps.Copy(values, map[string]any{
		"Job": &job, "InactiveExitTimestampMonotonic": &s.Starts, "Conditions": &conditions, "TriggeredBy": &s.Triggers,
		"RefuseManualStart": &s.RefusesStart, "RefuseManualStop": &s.RefusesStop,
	})
	if strings.HasSuffix(name, ".service") {
		maps.Copy(values, map[string]any{
			"NRestarts": &s.Restarts, "MainPID": &s.MainPID, "ExecMainCode": &code, "ControlGroup": &s.Cgroup, "PAMName": &s.PAMName,
		})
	}
	s.Unit, err = readUnit(ctx, name, values)
	s.HasJob = job.ID != 0
	if slices.Contains([]int32{killed, dumped}, code) {
		s.Signal = syscall.Signal(s.ExitStatus)
	}
	for _, c := range conditions {
		if c.Type == "ConditionPathExists" && !c.Triggers && !c.Negates {
			s.Needs = append(s.Needs, c.Value)
		}
	}
	return s, err
}

// Timer is the state of a timer.
type Timer struct {
	Unit
	Calendar     []string  // the values of OnCalendar=
	Fired        uint64    // when it has last fired, by the clock of Service.Starts; 0 if not since its start
	Since        time.Time // when it was started
	IsPersistent bool
	Delay        time.Duration // the most by which it fires late: RandomizedDelaySec= and AccuracySec=
}

// Timer reads the state of a timer.
func (Systemd) Timer(ctx context.Context, name string) (t Timer, err error) {
	var events []struct {
		Base, Event string
		Next        uint64
	}
	var randomMicros, accuracyMicros, sinceMicros uint64
	t.Unit, err = readUnit(ctx, name, map[string]any{
		"TimersCalendar": &events, "LastTriggerUSecMonotonic": &t.Fired, "Persistent": &t.IsPersistent,
		"RandomizedDelayUSec": &randomMicros, "AccuracyUSec": &accuracyMicros, "InactiveExitTimestamp": &sinceMicros,
	})
	t.Since = time.UnixMicro(int64(sinceMicros))
	t.Delay = durationOf(randomMicros) + durationOf(accuracyMicros)
	for _, e := range events {
		t.Calendar = append(t.Calendar, e.Event)
	}
	return t, err
}

// durationOf converts a time span of systemd. "infinity" becomes a year.
func durationOf(micros uint64) time.Duration {
	const maxMicros = uint64(366 * 24 * time.Hour / time.Microsecond)
	return time.Duration(min(micros, maxMicros)) * time.Microsecond
}

// FileState returns what systemctl is-enabled prints. Unlike the properties of a unit, it comes from the disk, and
// needs no reload. It is "not-found" for a unit without a file, and "bad" if systemd cannot follow the file's links.
// An error means that systemd has told nothing about the file.
func (Systemd) FileState(ctx context.Context, unit string) (state string, err error) {
	err = manager.call(ctx, "GetUnitFileState", []any{unit}, &state)
	switch {
	case IsRefused(err, "org.freedesktop.DBus.Error.FileNotFound"):
		return "not-found", nil
	case IsRefused(err, "System.Error.ENOLINK", "System.Error.ELOOP", "System.Error.EXDEV", "System.Error.EUNATCH"):
		return "bad", nil
	}
	return state, err
}

// Reload runs the generators, and reads all units again.
func (Systemd) Reload(ctx context.Context) error { return manager.call(ctx, "Reload", nil) }

// IsEnabled reports whether a unit starts at boot.
func (Systemd) IsEnabled(ctx context.Context, unit string) (bool, error) {
	var state string
	_, err := readUnit(ctx, unit, map[string]any{"UnitFileState": &state})
	return state == "enabled" || state == "enabled-runtime", err
}

// HasUnitFile reports whether a unit or a template is installed. It loads no unit.
func (m Systemd) HasUnitFile(ctx context.Context, name string) (bool, error) {
	state, err := m.FileState(ctx, name)
	return err == nil && state != "not-found" && state != "bad", err
}

// Start queues a job that starts a unit, and does not wait for it. It first clears a failure, and with that the limit of starts.
func (m Systemd) Start(ctx context.Context, unit string) error {
	if err := m.ResetFailed(ctx, unit); err != nil {
		return err
	}
	return manager.call(ctx, "StartUnit", []any{unit, "replace"})
}

// StartAt makes a transient timer and its service, which start a unit once if it is still enabled. It replaces the timer of an earlier
// call with the same name, which has no type.
func (m Systemd) StartAt(ctx context.Context, name, unit string, at time.Time) error {
	// systemd logs an error if the name of a transient unit returns after a reload, so each name ends with its time.
	const digits = 10
	unique := fmt.Sprintf("%s-%0*d", name, digits, at.Unix())
	pattern := name + "-" + strings.Repeat("[0-9]", digits) + ".timer"
	var timers []systemd.UnitStatus
	if err := manager.call(ctx, "ListUnitsByPatterns", []any{[]string{}, []string{pattern}}, &timers); err != nil {
		return err
	}
	for _, earlier := range timers {
		if earlier.Name == unique+".timer" {
			continue
		}
		if err := m.Stop(ctx, earlier.Name); err != nil {
			return err
		}
	}
	return startTransientTimer(ctx, unique, unit, at)
}

// startTransientTimer leaves a timer of that name as it is.
func startTransientTimer(ctx context.Context, name, unit string, at time.Time) error {
	description := systemd.PropDescription("Start of " + unit + " if its timer does not fire")
	calendar := []struct{ Base, Event string }{{"OnCalendar", at.UTC().Format(time.DateTime) + " UTC"}}
	timer := []systemd.Property{
		description,
		{Name: "TimersCalendar", Value: dbus.MakeVariant(calendar)},
		{Name: "AccuracyUSec", Value: dbus.MakeVariant(uint64(time.Second.Microseconds()))},
		{Name: "RemainAfterElapse", Value: dbus.MakeVariant(false)},
	}
	isEnabled := systemd.PropExecStart([]string{"/bin/systemctl", "--quiet", "is-enabled", unit}, false)
	service := systemd.PropertyCollection{Name: name + ".service", Properties: []systemd.Property{
		description,
		{Name: "ExecCondition", Value: isEnabled.Value},
		systemd.PropExecStart([]string{"/bin/systemctl", "--no-block", "start", unit}, true),
	}}
	err := manager.call(ctx, "StartTransientUnit", []any{name + ".timer", "fail", timer, []systemd.PropertyCollection{service}})
	if IsRefused(err, systemd1+".UnitExists") {
		return nil
	}
	return err
}

// Stop queues a job that stops a unit, and does not wait for it.
func (Systemd) Stop(ctx context.Context, unit string) error {
	return unlessUnloaded(manager.call(ctx, "StopUnit", []any{unit, "replace"}))
}

// StopUnordered is Stop for a job that waits for no other unit. That also holds for a stop that is queued already.
func (Systemd) StopUnordered(ctx context.Context, unit string) error {
	return unlessUnloaded(manager.call(ctx, "StopUnit", []any{unit, "ignore-dependencies"}))
}

// RunningJobs returns the units whose jobs run, and do not wait for other jobs.
func (Systemd) RunningJobs(ctx context.Context) (units []string, err error) {
	var jobs []systemd.JobStatus
	err = manager.call(ctx, "ListJobs", nil, &jobs)
	for _, job := range jobs {
		if job.Status == "running" {
			units = append(units, job.Unit)
		}
	}
	return units, err
}

// Kill sends SIGKILL to all processes of a unit at once, without a job.
func (Systemd) Kill(ctx context.Context, unit string) error {
	return unlessUnloaded(manager.call(ctx, "KillUnit", []any{unit, "all", int32(syscall.SIGKILL)}))
}

// ResetFailed makes a failed unit inactive.
func (Systemd) ResetFailed(ctx context.Context, unit string) error {
	return unlessUnloaded(manager.call(ctx, "ResetFailedUnit", []any{unit}))
}

// Process is a process of a unit.
type Process struct {
	Cgroup  string
	PID     uint32
	Command string
}

// Processes lists the processes in the cgroup of a unit, also those that a stop has left, and its main process wherever that is.
func (Systemd) Processes(ctx context.Context, unit string) (all []Process, err error) {
	err = manager.call(ctx, "GetUnitProcesses", []any{unit}, &all)
	return all, unlessUnloaded(err)
}

// unlessUnloaded drops the error for a unit that systemd has not loaded. Such a unit has no process.
func unlessUnloaded(err error) error {
	if IsRefused(err, systemd1+".NoSuchUnit", systemd1+".NoSuchProcess") {
		return nil
	}
	return err
}

// IsWanted reports whether another unit pulls this one in.
func (u *Unit) IsWanted() bool { return len(u.WantedBy) > 0 || len(u.RequiredBy) > 0 }

// IsJob reports whether a service is meant to end.
func (s *Service) IsJob() bool {
	return s.OneShot || slices.ContainsFunc(s.Triggers, func(unit string) bool { return strings.HasSuffix(unit, ".timer") })
}
