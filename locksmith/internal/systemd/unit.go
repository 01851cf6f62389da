package systemd

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Unit is what systemd says about a unit of any type at one moment. What only services have is zero for the others, and so
// is what the running version of systemd lacks.
type Unit struct {
	ID    string   // its own name, also if it was read by an alias
	Names []string // ID and its aliases
	Load  Load
	Activity
	Result Result
	HasJob bool // a start, a stop or a restart is queued or runs

	// Its runs.
	Invocation  string        // differs after every start; empty for units that never ran
	Starts      uint64        // differs after each start that has passed the unit's conditions
	Restarts    uint32        // by Restart=, since the last start by other means
	WasActive   bool          // its last start has succeeded
	ActiveSince time.Time     // when it last became active
	LastRun     time.Duration // how long it was active then; 0 while it still is
	// IsSkipped says that a condition or ExecCondition= has kept its last start from running.
	IsSkipped bool
	// IsTurnedOff says that it was a negated condition, such as ConditionPathExists=!/etc/ssh/sshd_not_to_be_run.
	IsTurnedOff bool
	// When its last start began, and when it last became inactive or failed.
	StartedAt, EndedAt time.Time
	// When it last stopped being active, and when its main process ended, by the clock of Starts.
	Deactivated, MainExited uint64

	// The processes of a service.
	MainPID    uint32
	ControlPID uint32         // of ExecStartPre=, ExecStop= and the like
	Cgroup     string         // path below the root of the hierarchy; "" without one
	ExitStatus int32          // of a main process that has ended: exit code or signal
	Signal     syscall.Signal // that has ended the main process, or 0
	// IsStateOnly says that the service is active without a main process, or was so before its stop. Its commands set up
	// something like a mount or an address, and take it down.
	IsStateOnly bool

	// Its relations. Those that point back to it have only the units that are loaded.
	Wants, WantedBy          []string
	Requires, RequiredBy     []string
	Requisite, RequisiteOf   []string
	BindsTo, BoundBy         []string
	PartOf, ConsistsOf       []string
	Conflicts, ConflictedBy  []string
	Upholds, UpheldBy        []string // since systemd 249
	OnFailureOf, OnSuccessOf []string // since systemd 249
	Before                   []string
	Triggers                 []string // the sockets, timers and paths that start it
	Activates                []string // the units that this socket, timer, path or automount starts

	// Its definition.
	File                      string   // the path of its unit file, which may be a link
	DropIns                   []string // paths
	Needs                     []string // the paths of ConditionPathExists=
	IsEnabled                 bool     // also if only until the next boot
	IsEnabledAtRuntime        bool     // only until the next boot, or by a generator
	IsSpecial                 bool     // systemd itself defines the unit, as it does network-online.target
	IsTransient               bool     // made at run time, as by systemd-run
	StopsWhenUnneeded         bool     // StopWhenUnneeded=
	RefusesStart, RefusesStop bool     // RefuseManualStart= and RefuseManualStop=

	// The definition of a service.
	Type             string // simple, forking, …
	OneShot          bool   // Type=oneshot
	RemainsAfterExit bool
	Restart          string        // the setting: no, always, on-failure, …
	RuntimeMax       time.Duration // RuntimeMaxSec=
	PIDFile          string
	BusName          string // a call of that name starts the service
	PAMName          string // its processes move into the cgroup of a session
	ExecContext      ExecContext

	ExecCondition, ExecStartPre, ExecStart, ExecStartPost, ExecStop, ExecStopPost []Command

	job job
}

// ExecContext has settings that apply to all commands of a service, also to those with the prefix "+".
type ExecContext struct {
	Environment      []string // KEY=value
	EnvironmentFiles []EnvironmentFile
	HasOwnView       bool // it has a network, mounts or credentials that other services lack

	RootDirectory, RootImage      string
	RootDirectoryStartOnly        bool
	TemporaryFileSystems          []struct{ Path, Options string }
	StandardOutput, StandardError string // the kind, without a path: journal, append, truncate, …
}

// EnvironmentFile is a value of EnvironmentFile=.
type EnvironmentFile struct {
	Pattern    string
	IsOptional bool
}

// Command is a line such as ExecStart=, and its last run. The fields are in the order of D-Bus.
type Command struct {
	Path                      string
	Argv                      []string // variables are not expanded
	MayFail                   bool
	Started, StartedMonotonic uint64
	Exited, ExitedMonotonic   uint64
	PID                       uint32
	Code, Status              int32
}

// String describes the activity of the unit, and a failure of its last run.
func (u *Unit) String() string {
	said := []string{u.state}
	if u.sub != "" && u.sub != u.state {
		said[0] = u.Activity.String()
	}
	if u.Result.name != "" && !u.Result.IsSuccess() {
		said = append(said, u.Result.name)
	}
	if u.ExitStatus != 0 {
		said = append(said, fmt.Sprintf("status %d", u.ExitStatus))
	}
	return strings.Join(said, ", ")
}

// IsWanted reports whether another unit pulls this one in.
func (u *Unit) IsWanted() bool { return len(u.WantedBy) > 0 || len(u.RequiredBy) > 0 }

// IsDefaultTarget reports whether default.target names the unit.
func (u *Unit) IsDefaultTarget() bool { return u.hasName("default.target") }

// IsJob reports whether a service is meant to end.
func (u *Unit) IsJob() bool {
	return u.OneShot || slices.ContainsFunc(u.Triggers, func(unit string) bool { return strings.HasSuffix(unit, ".timer") })
}

// HasTimeLimit reports whether a service has a RuntimeMaxSec=.
func (u *Unit) HasTimeLimit() bool { return u.RuntimeMax < durationOf(math.MaxUint64) }

// Commands returns ExecStart= and the commands that run before and after it.
func (u *Unit) Commands() []Command {
	return slices.Concat(u.ExecCondition, u.ExecStartPre, u.ExecStart, u.ExecStartPost, u.ExecStop, u.ExecStopPost)
}

// Dependencies returns the units that start with this one.
func (u *Unit) Dependencies() []string { return slices.Concat(u.Requires, u.Wants, u.BindsTo) }

// Dependents returns the units that restart with this one.
func (u *Unit) Dependents() []string {
	return slices.Concat(u.RequiredBy, u.RequisiteOf, u.BoundBy, u.ConsistsOf)
}

// Timer is the state of a timer.
type Timer struct {
	Unit
	Calendar     []string // the values of OnCalendar=
	Fired        uint64   // when it has last fired, by the clock of Unit.Starts; 0 if not since its start
	IsPersistent bool
	Delay        time.Duration // the most by which it fires late: RandomizedDelaySec= and AccuracySec=
}

// AwaitsItsUnit reports whether the timer has fired, and the start that it has queued is not over.
func (t *Timer) AwaitsItsUnit() bool { return t.sub == "running" }
