package systemd

import "strings"

// State is the meaning of a unit's properties at one moment. How long a unit must work, and how often it may crash, is for
// the callers to decide.
type State string

// The states.
const (
	Running  State = "running"
	Starting State = "starting" // or its job waits for other units
	Stopping State = "stopping"
	Pausing  State = "pausing" // its run has ended by design, and Restart= will start it again
	Crashed  State = "crashed" // its run has failed, and Restart= will start it again
	Idle     State = "idle"    // it is inactive, and starts on demand
	Exited   State = "exited"  // it is active without a process: a oneshot service is done, and an init script has lost its daemon
	Stopped  State = "stopped" // it is inactive, and nothing will start it; a dependency may have failed
	Failed   State = "failed"  // and systemd does not try again
)

// State returns the state of the unit.
func (u *Unit) State() State {
	switch {
	case u.AwaitsRestart() && u.IsEndByDesign(u.Result):
		return Pausing
	case u.AwaitsRestart():
		return Crashed
	case u.HasExited() && !u.HasJob:
		return Exited
	case u.IsActive():
		return Running
	case u.IsDeactivating():
		return Stopping
	case !u.IsDown():
		return Starting
	case u.HasFailed():
		return Failed
	case u.isIdle():
		return Idle
	default:
		return Stopped
	}
}

// IsDown reports whether systemd does not run the unit, and is not about to.
func (u *Unit) IsDown() bool { return !u.HasJob && u.HasStopped() }

// HasEndedByItself reports whether the main process of a service that is down has exited without a stop from systemd. Unlike the
// result of the run, that is still known after systemctl reset-failed. It is false if systemd knows no main process.
func (u *Unit) HasEndedByItself() bool {
	return u.IsDown() && u.MainExited != 0 && !u.wasDeactivatedFirst()
}

// wasDeactivatedFirst reports whether a service has left the state active before its main process ended, as it does in a stop.
func (u *Unit) wasDeactivatedFirst() bool { return u.WasActive && u.Deactivated < u.MainExited }

// hasDiedFirst reports whether the last run of a service was over before a stop could have ended it. A stop job can follow all the
// same, if the service requires a unit that is bound to it.
func (u *Unit) hasDiedFirst() bool { return (u.WasActive && u.HasEndedByItself()) || u.Result.isKill() }

// seemsStopped reports whether the times of a service look like those after a stop. A daemon with Type=notify has the same times
// if it announces its own exit, so they say nothing about it.
func (u *Unit) seemsStopped() bool {
	hasReachedLimit := u.Result.IsTimeout() && u.HasTimeLimit()
	return u.wasDeactivatedFirst() && !hasReachedLimit && !strings.HasPrefix(u.Type, "notify")
}

// IsEndByDesign reports whether a run with this result has exited cleanly or has reached its RuntimeMaxSec=, as workers do.
func (u *Unit) IsEndByDesign(result Result) bool {
	return result.IsSuccess() || (result.IsTimeout() && u.HasTimeLimit())
}

// isIdle reports whether an inactive unit waits for demand. A unit that the boot should have started, and has not, does not wait:
// one of its dependencies or conditions has failed.
func (u *Unit) isIdle() bool {
	startsOnDemand := len(u.Triggers) > 0 || u.BusName != "" || u.StopsWhenUnneeded
	wasSkipped := u.Starts == 0 && u.IsWanted() && !u.StopsWhenUnneeded
	return startsOnDemand && !wasSkipped
}
