package bus

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Component is the state of a unit of any type, with its relations to other units. What only services have is zero for the others.
type Component struct {
	Service
	DropIns    []string // paths
	PartOf     []string
	ConsistsOf []string // the loaded units that are PartOf= this one
	Wants      []string
	Requires   []string
	BindsTo    []string
	BoundBy    []string
	Activates  []string // the units that this socket, timer, path or automount starts
	Conflicts  []string
	Before     []string
	IsSpecial  bool // systemd itself defines the unit, as it does network-online.target

	ConflictedBy []string // the loaded units that have Conflicts= with this one
	// The loaded units that name this one in OnFailure= and OnSuccess=. Both are empty before systemd 249.
	OnFailureOf, OnSuccessOf []string
	// When its last start began, and when it last became inactive or failed.
	StartedAt, EndedAt time.Time

	IsTransient       bool   // made at run time, as by systemd-run
	StopsWhenUnneeded bool   // StopWhenUnneeded=
	BusName           string // a call of that name starts the service

	WasActive                         bool          // its last start has succeeded
	ActiveSince                       time.Time     // when it last became active
	LastRun                           time.Duration // how long it was active then; 0 while it still is
	ControlPID                        uint32        // of ExecStartPre=, ExecStop= and the like
	Type                              string        // simple, forking, …
	RuntimeMax                        time.Duration // RuntimeMaxSec=
	PIDFile                           string
	RemainsAfterExit                  bool
	ExecStartPost                     []Command
	ExecStart, ExecStop, ExecStopPost []Command
	// IsStateOnly says that the service is active without a main process, or was so before its stop. Its commands set up
	// something like a mount or an address, and take it down.
	IsStateOnly bool

	ExecStartPre []Command
	Restart      string // the setting: no, always, on-failure, …
	ExecContext  ExecContext

	// When the unit last stopped being active, and when its main process ended, by the clock of Starts.
	Deactivated, MainExited uint64
}

// ExecContext has settings that apply to all commands of a service, also to those with the prefix "+".
type ExecContext struct {
	RootDirectory, RootImage      string
	RootDirectoryStartOnly        bool
	TemporaryFileSystems          []struct{ Path, Options string }
	StandardOutput, StandardError string // the kind, without a path: journal, append, truncate, …
}

// Command is a line such as ExecStart=, and its last run. The fields are in the order of D-Bus.
type Command struct {
	Path                      string
	Argv                      []string
	MayFail                   bool
	Started, StartedMonotonic uint64
	Exited, ExitedMonotonic   uint64
	PID                       uint32
	Code, Status              int32
}

// Component reads the state of a unit.
func (Systemd) Component(ctx context.Context, name string) (c Component, err error) {
	var activated, activeSinceMicros, startedMicros, endedMicros, runtimeMaxMicros uint64
	var lastMainPID uint32
	var documentation []string
	values := map[string]any{
		"DropInPaths": &c.DropIns, "PartOf": &c.PartOf, "ConsistsOf": &c.ConsistsOf, "Wants": &c.Wants, "Requires": &c.Requires,
		"Before": &c.Before, "ActiveEnterTimestampMonotonic": &activated, "ActiveExitTimestampMonotonic": &c.Deactivated,
		"BindsTo": &c.BindsTo, "BoundBy": &c.BoundBy, "Triggers": &c.Activates, "Documentation": &documentation,
		"Conflicts":              &c.Conflicts,
		"ConflictedBy":           &c.ConflictedBy,
		"OnFailureOf":            optional{&c.OnFailureOf},
		"OnSuccessOf":            optional{&c.OnSuccessOf},
		"InactiveExitTimestamp":  &startedMicros,
		"InactiveEnterTimestamp": &endedMicros,
		"ActiveEnterTimestamp":   &activeSinceMicros,
		"Transient":              &c.IsTransient,
		"StopWhenUnneeded":       &c.StopsWhenUnneeded,
	}
	if strings.HasSuffix(name, ".service") {
		maps.Copy(values, map[string]any{
			"ControlPID": &c.ControlPID, "PIDFile": &c.PIDFile, "Type": &c.Type, "RemainAfterExit": &c.RemainsAfterExit,
			"ExecStart": &c.ExecStart, "ExecStartPost": &c.ExecStartPost, "ExecStop": &c.ExecStop, "ExecStopPost": &c.ExecStopPost,
			"ExecMainPID": &lastMainPID, "ExecMainExitTimestampMonotonic": &c.MainExited, "RuntimeMaxUSec": &runtimeMaxMicros,
			"ExecStartPre": &c.ExecStartPre, "Restart": &c.Restart,
			"RootDirectory": &c.ExecContext.RootDirectory, "RootImage": &c.ExecContext.RootImage,
			"RootDirectoryStartOnly": &c.ExecContext.RootDirectoryStartOnly,
			"TemporaryFileSystem":    &c.ExecContext.TemporaryFileSystems,
			"StandardOutput":         &c.ExecContext.StandardOutput, "StandardError": &c.ExecContext.StandardError,
			"BusName": &c.BusName,
		})
	}
	c.Service, err = readService(ctx, name, values)
	c.RuntimeMax = durationOf(runtimeMaxMicros)
	c.ActiveSince = time.UnixMicro(int64(activeSinceMicros))
	c.StartedAt, c.EndedAt = time.UnixMicro(int64(startedMicros)), time.UnixMicro(int64(endedMicros))
	c.LastRun = durationOf(max(c.Deactivated, activated) - activated)
	c.IsSpecial = slices.Contains(documentation, "man:systemd.special(7)")
	c.WasActive = activated != 0 && activated >= c.Starts
	hasOutlivedMain := c.MainPID == 0 && c.ExitStatus == 0 && (c.Deactivated < activated || c.MainExited < c.Deactivated)
	c.IsStateOnly = c.RemainsAfterExit && (c.OneShot || lastMainPID == 0 || hasOutlivedMain)
	return c, err
}

// IsActive reports whether the unit has started, and has not begun to stop.
func (c *Component) IsActive() bool {
	return c.Active == "active" || c.Active == "reloading" || c.Active == "refreshing"
}

// HasTimeLimit reports whether a service has a RuntimeMaxSec=.
func (c *Component) HasTimeLimit() bool { return c.RuntimeMax < durationOf(math.MaxUint64) }
