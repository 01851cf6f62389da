// Package unitstate says what the state of a systemd unit means: whether the unit works, has ended by design, or has died.
// How long a unit must work, and how often it may crash, is for the callers to decide.
package unitstate

import (
	"strings"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// State is the meaning of a unit's properties at one moment.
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

// Of returns the state of a unit.
func Of(c *bus.Component) State {
	awaitsRestart := strings.HasPrefix(c.Sub, "auto-restart")

	switch {
	case awaitsRestart && IsEndByDesign(c, c.Result):
		return Pausing
	case awaitsRestart:
		return Crashed
	case c.Sub == "exited" && !c.HasJob:
		return Exited
	case c.IsActive():
		return Running
	case c.Active == "deactivating":
		return Stopping
	case !c.IsDown():
		return Starting
	case c.Active == "failed":
		return Failed
	case isIdle(c):
		return Idle
	default:
		return Stopped
	}
}

// IsEndByDesign reports whether a run with this result has exited cleanly or has reached its RuntimeMaxSec=, as workers do.
func IsEndByDesign(c *bus.Component, result string) bool {
	return result == "success" || (result == "timeout" && c.HasTimeLimit())
}

// isIdle reports whether an inactive unit waits for demand. A unit that the boot should have started, and has not, does not wait:
// one of its dependencies or conditions has failed.
func isIdle(c *bus.Component) bool {
	startsOnDemand := len(c.Triggers) > 0 || c.BusName != "" || c.StopsWhenUnneeded
	wasSkipped := c.Starts == 0 && c.IsWanted() && !c.StopsWhenUnneeded
	return startsOnDemand && !wasSkipped
}
