package systemd

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// Unit reads a unit, which systemd loads if needed. Its Load says whether it exists.
func (Manager) Unit(ctx context.Context, name string) (Unit, error) {
	all, err := unitProperties(ctx, name)
	if err != nil {
		return Unit{}, err
	}
	return decodeUnit(name, all)
}

// Timer reads a timer.
func (Manager) Timer(ctx context.Context, name string) (t Timer, err error) {
	all, err := unitProperties(ctx, name)
	if err != nil {
		return t, err
	}
	if t.Unit, err = decodeUnit(name, all); err != nil {
		return t, err
	}

	var events []struct {
		Base, Event string
		Next        uint64
	}
	var randomMicros, accuracyMicros uint64
	err = all.Store(map[string]any{
		"TimersCalendar": &events, "LastTriggerUSecMonotonic": &t.Fired, "Persistent": &t.IsPersistent,
		"RandomizedDelayUSec": &randomMicros, "AccuracyUSec": &accuracyMicros,
	})
	t.Delay = durationOf(randomMicros) + durationOf(accuracyMicros)
	for _, e := range events {
		t.Calendar = append(t.Calendar, e.Event)
	}
	return t, err
}

// unitProperties reads the properties of a unit. systemd loads a unit when its object is used, so no call has to ask for
// that. A unit without a file has an object too.
func unitProperties(ctx context.Context, name string) (bus.Properties, error) {
	all, err := properties(ctx, manager.Path+"/unit/"+dbus.ObjectPath(sddbus.PathBusEscape(name)))
	if bus.IsRefused(err, bus.UnknownObject) {
		return nil, fmt.Errorf("%q is no valid name of a unit, or lacks its instance", name)
	}
	return all, err
}

func decodeUnit(name string, all bus.Properties) (u Unit, err error) {
	if err := all.Store(map[string]any{"LoadState": &u.Load.state, "ActiveState": &u.state, "SubState": &u.sub}); err != nil {
		return Unit{}, err
	}

	var invocation []byte
	var activated, activeSinceMicros, startedMicros, endedMicros, conditionsChecked uint64
	var meetsConditions bool
	var fileState string
	var documentation []string
	var conditions []condition
	err = all.StoreKnown(map[string]any{
		"Id": &u.ID, "Names": &u.Names, "Result": &u.Result.name, "Job": &u.job, "InvocationID": &invocation,

		"InactiveExitTimestampMonotonic": &u.Starts, "InactiveExitTimestamp": &startedMicros,
		"ActiveEnterTimestampMonotonic": &activated, "ActiveEnterTimestamp": &activeSinceMicros,
		"ActiveExitTimestampMonotonic": &u.Deactivated, "InactiveEnterTimestamp": &endedMicros,
		"ConditionTimestampMonotonic": &conditionsChecked, "ConditionResult": &meetsConditions,

		"Wants": &u.Wants, "WantedBy": &u.WantedBy, "Requires": &u.Requires, "RequiredBy": &u.RequiredBy,
		"Requisite": &u.Requisite, "RequisiteOf": &u.RequisiteOf, "BindsTo": &u.BindsTo, "BoundBy": &u.BoundBy,
		"PartOf": &u.PartOf, "ConsistsOf": &u.ConsistsOf, "Conflicts": &u.Conflicts, "ConflictedBy": &u.ConflictedBy,
		"Upholds": &u.Upholds, "UpheldBy": &u.UpheldBy, "OnFailureOf": &u.OnFailureOf, "OnSuccessOf": &u.OnSuccessOf,
		"Before": &u.Before, "TriggeredBy": &u.Triggers, "Triggers": &u.Activates,

		"FragmentPath": &u.File, "UnitFileState": &fileState, "DropInPaths": &u.DropIns, "Conditions": &conditions,
		"Documentation": &documentation, "Transient": &u.IsTransient, "StopWhenUnneeded": &u.StopsWhenUnneeded,
		"RefuseManualStart": &u.RefusesStart, "RefuseManualStop": &u.RefusesStop,
	})
	if err != nil {
		return Unit{}, err
	}

	u.HasJob = u.job.ID != 0
	u.Invocation = hex.EncodeToString(invocation)
	u.WasActive = activated != 0 && activated >= u.Starts
	u.ActiveSince = time.UnixMicro(int64(activeSinceMicros))
	u.LastRun = durationOf(max(u.Deactivated, activated) - activated)
	u.StartedAt, u.EndedAt = time.UnixMicro(int64(startedMicros)), time.UnixMicro(int64(endedMicros))
	failsConditions := conditionsChecked != 0 && !meetsConditions
	u.IsSkipped = failsConditions || u.Result.IsSkipped()
	u.IsTurnedOff = failsConditions && hasFailedByNegation(conditions)
	u.IsEnabledAtRuntime = fileState == "enabled-runtime"
	u.IsEnabled = fileState == "enabled" || u.IsEnabledAtRuntime
	u.IsSpecial = slices.Contains(documentation, "man:systemd.special(7)")
	for _, c := range conditions {
		if c.Type == "ConditionPathExists" && !c.Triggers && !c.Negates {
			u.Needs = append(u.Needs, c.Value)
		}
	}

	// Sockets and mounts have some properties with the same names as services, and other meanings.
	if strings.HasSuffix(name, ".service") {
		err = u.decodeService(all, activated)
	}
	return u, err
}

// decodeService adds what only services have. activated is when the unit last became active, by the clock of Starts.
func (u *Unit) decodeService(all bus.Properties, activated uint64) error {
	var lastMainPID uint32
	var exitKind int32
	var runtimeMaxMicros uint64
	var network string
	c := &u.ExecContext
	err := all.StoreKnown(map[string]any{
		"NRestarts": &u.Restarts, "MainPID": &u.MainPID, "ControlPID": &u.ControlPID, "ControlGroup": &u.Cgroup,
		"ExecMainPID": &lastMainPID, "ExecMainCode": &exitKind, "ExecMainStatus": &u.ExitStatus,
		"ExecMainExitTimestampMonotonic": &u.MainExited,

		"Type": &u.Type, "RemainAfterExit": &u.RemainsAfterExit, "Restart": &u.Restart, "RuntimeMaxUSec": &runtimeMaxMicros,
		"PIDFile": &u.PIDFile, "BusName": &u.BusName, "PAMName": &u.PAMName,
		"ExecCondition": &u.ExecCondition, "ExecStartPre": &u.ExecStartPre, "ExecStart": &u.ExecStart,
		"ExecStartPost": &u.ExecStartPost, "ExecStop": &u.ExecStop, "ExecStopPost": &u.ExecStopPost,

		"Environment": &c.Environment, "EnvironmentFiles": &c.EnvironmentFiles, "NetworkNamespacePath": &network,
		"RootDirectory": &c.RootDirectory, "RootImage": &c.RootImage, "RootDirectoryStartOnly": &c.RootDirectoryStartOnly,
		"TemporaryFileSystem": &c.TemporaryFileSystems, "StandardOutput": &c.StandardOutput, "StandardError": &c.StandardError,
	})

	u.OneShot = u.Type == "oneshot"
	u.RuntimeMax = durationOf(runtimeMaxMicros)
	hasOutlivedMain := u.MainPID == 0 && u.ExitStatus == 0 && (u.Deactivated < activated || u.MainExited < u.Deactivated)
	u.IsStateOnly = u.RemainsAfterExit && (u.OneShot || lastMainPID == 0 || hasOutlivedMain)

	const killed, dumped = 2, 3 // the codes of waitid(2) for a process that a signal has ended
	if exitKind == killed || exitKind == dumped {
		u.Signal = syscall.Signal(u.ExitStatus)
	}

	hasEntries := func(property string) bool {
		entries, _ := all[property].Value().([][]any)
		return len(entries) > 0
	}
	c.HasOwnView = network != "" ||
		slices.ContainsFunc([]string{"BindPaths", "BindReadOnlyPaths", "LoadCredential", "LoadCredentialEncrypted"}, hasEntries)
	return err
}

// durationOf converts a time span of systemd. "infinity" becomes a year.
func durationOf(micros uint64) time.Duration {
	const maxMicros = uint64(366 * 24 * time.Hour / time.Microsecond)
	return time.Duration(min(micros, maxMicros)) * time.Microsecond
}
