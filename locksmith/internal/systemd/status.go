package systemd

import "strings"

// This file has the values that systemd reports as words. Only fakes need their constructors.

// Load is the LoadState of a unit: loaded, not-found, masked, bad-setting or error. It is zero for a unit that was not read.
type Load struct{ state string }

// NewLoad returns the Load with a name.
func NewLoad(state string) Load { return Load{state} }

func (l Load) String() string { return l.state }

// IsLoaded reports whether the unit exists and can be started.
func (l Load) IsLoaded() bool { return l.state == "loaded" }

// IsNotFound reports whether the unit has no file.
func (l Load) IsNotFound() bool { return l.state == "not-found" }

// IsMasked reports whether the unit is masked.
func (l Load) IsMasked() bool { return l.state == "masked" }

// Activity is the ActiveState of a unit, and its SubState. It knows nothing of jobs that are queued: see [Unit.IsDown].
type Activity struct{ state, sub string }

// NewActivity returns the Activity with these names.
func NewActivity(state, sub string) Activity { return Activity{state, sub} }

// String returns both states as systemctl status prints them.
func (a Activity) String() string { return a.state + " (" + a.sub + ")" }

// IsActive reports whether the unit has started and has not begun to stop, like systemctl is-active.
func (a Activity) IsActive() bool {
	return a.state == "active" || a.state == "reloading" || a.state == "refreshing"
}

// IsActivating reports whether the unit starts, or waits for a start by Restart=. A oneshot service is activating while it runs.
func (a Activity) IsActivating() bool { return a.state == "activating" }

// IsDeactivating reports whether the unit stops.
func (a Activity) IsDeactivating() bool { return a.state == "deactivating" }

// IsInactive reports whether the unit was never started, or has ended without a failure.
func (a Activity) IsInactive() bool { return a.state == "inactive" }

// HasFailed reports whether the unit has ended with a failure, and Restart= has given up.
func (a Activity) HasFailed() bool { return a.state == "failed" }

// HasStopped reports whether the unit is inactive or has failed.
func (a Activity) HasStopped() bool { return a.IsInactive() || a.HasFailed() }

// HasExited reports whether a service stays active without a process, by RemainAfterExit=.
func (a Activity) HasExited() bool { return a.sub == "exited" }

// AwaitsRestart reports whether the run of a service has ended, and Restart= will start it again.
func (a Activity) AwaitsRestart() bool { return strings.HasPrefix(a.sub, "auto-restart") }

// IsRestartQueued reports whether RestartSec= has passed, and the start by Restart= waits for other units. Before systemd
// 254, such a service is inactive.
func (a Activity) IsRestartQueued() bool { return a.sub == "auto-restart-queued" }

// RunsExecStart reports whether a service is still starting, and has come to its ExecStart=.
func (a Activity) RunsExecStart() bool { return a.sub == "start" }

// RunsExecStop reports whether the ExecStop= of a service runs.
func (a Activity) RunsExecStop() bool { return a.sub == "stop" }

// RunsExecStopPost reports whether the ExecStopPost= of a unit runs.
func (a Activity) RunsExecStopPost() bool { return a.sub == "stop-post" }

// HasElapsed reports whether a timer will not fire again, as one with only OnBootSec= does.
func (a Activity) HasElapsed() bool { return a.sub == "elapsed" }

// Result says how the last run of a unit has ended: success, exit-code, signal, timeout, … It is zero if that is unknown,
// and for types of units that have no result.
type Result struct{ name string }

// NewResult returns the Result with a name.
func NewResult(name string) Result { return Result{name} }

func (r Result) String() string { return r.name }

// IsSuccess reports whether nothing has failed. That is also so while a unit runs, and after systemctl reset-failed.
func (r Result) IsSuccess() bool { return r.name == "success" }

// IsTimeout reports whether a start or a stop has taken too long, or the service has reached its RuntimeMaxSec=.
func (r Result) IsTimeout() bool { return r.name == "timeout" }

// isKill reports whether the watchdog or a lack of memory has ended the run.
func (r Result) isKill() bool { return r.name == "watchdog" || r.name == "oom-kill" }

// IsSkipped reports whether ExecCondition= has kept the service from running.
func (r Result) IsSkipped() bool { return r.name == "exec-condition" }

// SystemState is what systemctl is-system-running prints.
type SystemState struct{ name string }

// NewSystemState returns the SystemState with a name.
func NewSystemState(name string) SystemState { return SystemState{name} }

func (s SystemState) String() string { return s.name }

// IsBooting reports whether the jobs of the boot still run.
func (s SystemState) IsBooting() bool { return s.name == "initializing" || s.name == "starting" }

// IsRunning reports whether the boot is over, and no unit has failed.
func (s SystemState) IsRunning() bool { return s.name == "running" }

// IsDegraded reports whether the boot is over, and some unit has failed.
func (s SystemState) IsDegraded() bool { return s.name == "degraded" }

// IsStopping reports whether systemd shuts the machine down.
func (s SystemState) IsStopping() bool { return s.name == "stopping" }
