package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/locksmith/slots"
)

// maxUndoneDrains is how often the agent drains a machine whose blockers object only after the drain. The cause
// may be the drain itself, such as an alert about the stopped service. Then no attempt can succeed.
const maxUndoneDrains = 3

// undoneDrains are the drains for the current request that a blocker has undone.
type undoneDrains struct {
	count    int
	last     time.Time
	why      string         // what blocked the last time
	settings *config.Config // at that time
}

func (u *undoneDrains) add(now time.Time, why string, settings *config.Config) {
	*u = undoneDrains{u.count + 1, now, why, settings}
}

// review forgets the drains if the request has ended or was made again, or if the settings have changed.
func (u *undoneDrains) review(requests []host.Request, now time.Time, settings *config.Config) {
	isNew := func(r host.Request) bool { return r.Made.After(u.last) && !r.Made.After(now) }
	if len(requests) == 0 || slices.ContainsFunc(requests, isNew) || settings != u.settings {
		*u = undoneDrains{}
	}
}

// refuses returns why the agent does not drain the machine again, or "".
func (u *undoneDrains) refuses() string {
	if u.count < maxUndoneDrains {
		return ""
	}
	return fmt.Sprintf("failed: %d drains were undone because a blocker objected after each (%s); "+
		"let the blocker accept a drained machine, then touch the sentinel file or restart locksmithd", u.count, u.why)
}

// A request can outwit handledRequests: a program makes it again at each boot, or its text changes, or the agent
// cannot see that the machine has booted. So the agent counts its reboots in a file, which a restart does not reset.
const (
	maxRebootsInARow = 5
	quietPeriod      = 15 * time.Minute // without a request; it ends a row
)

// rebootsInARow returns the count. It is 0 without a state directory.
func (a *Agent) rebootsInARow() (n int) {
	_, err := readJSON(a.StateDir, rebootsFile, &n)
	a.warn("cannot read the number of reboots in a row", err)
	return n
}

func (a *Agent) setRebootsInARow(n int) {
	a.warn("cannot save the number of reboots in a row", a.StateDir.Write(rebootsFile, strconv.Itoa(max(0, n))+"\n"))
}

// hasLostState reports whether the machine went down with this slot and came back with an empty state directory, like one
// that boots over the network or an ephemeral container.
func (a *Agent) hasLostState(r *slots.Record) bool {
	return a.StateDir != "" && a.isFirst && len(a.persisted.Boots) == 1 && r.Phase == slots.Rebooting
}

// endRowIfQuiet resets the count of a machine that has been idle for quietPeriod.
func (a *Agent) endRowIfQuiet(now time.Time) {
	if a.state != Idle || now.Sub(a.since) < quietPeriod {
		return
	}
	if err := os.Remove(a.StateDir.Path(rebootsFile)); !errors.Is(err, fs.ErrNotExist) {
		a.warn("cannot reset the number of reboots in a row", err)
	}
}

// refusesRepeat returns why the agent does not try again for the current requests, or the zero Reason.
func (a *Agent) refusesRepeat(now time.Time) host.Reason {
	if a.isSpent() {
		return host.Reason{Blocker: "spent", Why: "the machine has already rebooted for this request: " + a.requests}
	}
	if until := a.cancelledUntil(now); until.After(now) {
		return host.Reason{Blocker: "cancelled", Why: fmt.Sprintf("%v; the agent waits until %s", errCancelled, until.UTC().Format(time.RFC3339))}
	}
	if why := a.undone.refuses(); why != "" {
		return host.Reason{Blocker: "drain", Why: why}
	}
	if n := a.rebootsInARow(); n >= maxRebootsInARow && !a.recorded && !a.isForRollout() {
		return host.Reason{Blocker: "loop", Why: fmt.Sprintf("the machine has rebooted %d times in a row, and is asked again: %s; remove the cause, or delete %s",
			n, a.requests, a.StateDir.Path(rebootsFile))}
	}
	return host.Reason{}
}
