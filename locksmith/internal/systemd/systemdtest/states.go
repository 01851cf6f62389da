package systemdtest

import "github.com/coordd/coordd/locksmith/internal/systemd"

// What systemd says about a service. A test compares these values with recordings of systemd 247, 252 and 257.
var (
	Loaded   = systemd.NewLoad("loaded")
	Masked   = systemd.NewLoad("masked")
	NotFound = systemd.NewLoad("not-found")

	Starting        = systemd.NewActivity("activating", "start")
	Running         = systemd.NewActivity("active", "running")
	Reloading       = systemd.NewActivity("reloading", "reload")
	Exited          = systemd.NewActivity("active", "exited")
	Stopping        = systemd.NewActivity("deactivating", "stop")
	AwaitingRestart = systemd.NewActivity("activating", "auto-restart")
	Inactive        = systemd.NewActivity("inactive", "dead")
	Failed          = systemd.NewActivity("failed", "failed")

	Success  = systemd.NewResult("success")
	ExitCode = systemd.NewResult("exit-code")
	Timeout  = systemd.NewResult("timeout")
)

// Further states, of which there are no recordings.
var (
	Refreshing    = systemd.NewActivity("refreshing", "reload-extensions") // since systemd 258
	RestartQueued = systemd.NewActivity("activating", "auto-restart-queued")
	Listening     = systemd.NewActivity("active", "listening")
	TimerWaiting  = systemd.NewActivity("active", "waiting")
	TimerFired    = systemd.NewActivity("active", "running")
	TimerElapsed  = systemd.NewActivity("active", "elapsed")

	Signal = systemd.NewResult("signal")

	ShuttingDown = systemd.NewSystemState("stopping")
)

// Service returns a loaded service in the middle of a run, or after it. If it has failed or waits for Restart=, it has exited
// with an error.
func Service(activity systemd.Activity, invocation string) systemd.Unit {
	u := systemd.Unit{Load: Loaded, Activity: activity, Result: Success, Invocation: invocation}
	if activity.HasFailed() || activity.AwaitsRestart() {
		u.Result = ExitCode
	}
	return u
}
