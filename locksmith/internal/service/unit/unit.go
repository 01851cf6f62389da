package unit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// The files in the directory of a unit. The generator names the first two, [standby.TokenFile], and one that is named after the
// holder's template.
const (
	PermitFile    = "leading"
	SucceededFile = "succeeded" // exists if the last run of the service in this term has ended without a failure
	leaseFile     = "lease"
	expiryFile    = "expiry"   // the uptime in nanoseconds until which the lease lasts at least
	FinishedFile  = "finished" // exists if the job has come to its own end, so that lock-guard@.service kills nothing
)

// CallTimeout limits one call of the service manager.
const CallTimeout = 5 * time.Second

// A wait for a unit looks often at first, because most steps take milliseconds.
const minPoll, maxPoll = 5 * time.Millisecond, time.Second

// Unit is a service on this machine.
type Unit struct {
	Name    string // such as scheduler.service
	Dir     standby.Dir
	MarkDir string // has the marks, which are empty files named like their services
	Systemd Systemd
}

// Short returns the name without its type, which is also the instance of the templates.
func (u *Unit) Short() string { return strings.TrimSuffix(u.Name, ".service") }

// Path returns the path of a file in the directory of the unit.
func (u *Unit) Path(file string) string { return filepath.Join(u.Dir.Of(u.Name), file) }

// Has reports whether a file exists in the directory of the unit.
func (u *Unit) Has(file string) bool {
	_, err := os.Stat(u.Path(file))
	return err == nil
}

// isJob reports whether lock-timer@ has claimed the unit.
func (u *Unit) isJob() bool { return u.Has(TimerTemplate) }

// Read returns the state of the service.
func (u *Unit) Read(ctx context.Context) (systemd.Unit, error) { return u.ReadOf(ctx, u.Name) }

// ReadOf returns the state of any unit.
func (u *Unit) ReadOf(ctx context.Context, name string) (systemd.Unit, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return u.Systemd.Unit(ctx, name)
}

// ProcessesOf returns the processes of a service or a scope. Those of other units, such as umount, are no workload.
func (u *Unit) ProcessesOf(ctx context.Context, name string) ([]systemd.Process, error) {
	if !unitname.HasServiceType(name) && !strings.HasSuffix(name, ".scope") {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return u.Systemd.Processes(ctx, name)
}

// WriteToken gives the units the token of a hold, and further variables.
func (u *Unit) WriteToken(hold *recipes.Hold, variables ...string) error {
	variables = append(variables, "COORDD_TOKEN="+hold.Token().String(), "COORDD_SORT_KEY="+hold.Token().SortKey(),
		"COORDD_LOCK_KEY="+hold.Key(), fmt.Sprintf("COORDD_LOCK_REVISION=%d", hold.Token().Revision()))
	var text strings.Builder
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		fmt.Fprintf(&text, "%s=\"%s\"\n", name, strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value))
	}
	return os.WriteFile(u.Path(standby.TokenFile), []byte(text.String()), 0o600)
}

// Remove removes a file from the directory of the unit. A missing file is no error.
func (u *Unit) Remove(file string) error {
	if err := os.Remove(u.Path(file)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// ResetFailed makes systemd forget the failures and restarts of units.
func (u *Unit) ResetFailed(ctx context.Context, units ...*systemd.Unit) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	for _, c := range units {
		_ = u.Systemd.ResetFailed(ctx, c.ID) // it only tidies up, and the next start repeats it
	}
}

// ResetAllFailed is ResetFailed for the whole set.
func (u *Unit) ResetAllFailed(ctx context.Context) {
	if s, err := u.ReadSet(ctx); err == nil && u.RecordFailedCommands(ctx, s) == nil {
		u.ResetFailed(ctx, s.Owned()...)
	}
}

// IsShuttingDown also reports true if the service manager does not answer.
func (u *Unit) IsShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	state, err := u.Systemd.SystemState(ctx)
	return err != nil || state.IsStopping()
}

// Poll calls isDone until it returns true. It returns false if ctx ends first.
func Poll(ctx context.Context, isDone func() bool) bool {
	for began := time.Now(); !isDone(); {
		if !retry.Sleep(ctx, PollPause(began)) {
			return false
		}
	}
	return true
}

// PollPause is a tenth of the time that a wait has lasted, within bounds.
func PollPause(began time.Time) time.Duration {
	return min(max(time.Since(began)/10, minPoll), maxPoll)
}
