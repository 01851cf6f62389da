// Package update runs the systemd unit that updates a machine.
//
// The update may restart the agent, and must not end with it. So a process of its own watches over the unit: [Run], in
// locksmith-update@.service. It blocks shutdowns, and leaves the result in a file. systemd forgets the result of a unit that has
// succeeded, and 'systemctl reset-failed' that of one that has not. Only the file proves a success.
package update

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// defaultDir is the state directory of both the agent and locksmith-update@.service.
const defaultDir = "/var/lib/locksmith"

// Systemd is a [systemd.Manager] or a simulation.
type Systemd interface {
	Unit(ctx context.Context, name string) (systemd.Unit, error)
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	Reload(ctx context.Context) error
}

// Unit is a service that updates the machine.
type Unit struct {
	Name    string // with ".service"
	Dir     string // of the result
	Systemd Systemd
}

// Local returns a unit of this machine.
func Local(name string) Unit {
	return Unit{Name: name, Dir: cmp.Or(os.Getenv("STATE_DIRECTORY"), defaultDir), Systemd: systemd.Manager{}}
}

// Result is how far an update is.
type Result struct {
	IsRunning bool   `json:"-"`
	IsLost    bool   `json:"-"`                 // it has left no result, which is a failure
	Failure   string `json:"failure,omitempty"` // "": it runs, or has succeeded
}

func (u Unit) runner() string { return "locksmith-update@" + u.Name }

func (u Unit) resultFile() string { return filepath.Join(u.Dir, "result-of-"+u.Name) }

// isBusy reports whether a oneshot service runs, or is about to.
func isBusy(s *systemd.Unit) bool { return !s.IsDown() && (s.HasJob || !s.HasExited()) }

// Check returns why the update cannot start now, or nil.
func (u Unit) Check(ctx context.Context) error {
	for _, name := range []string{u.Name, u.runner()} {
		s, err := u.Systemd.Unit(ctx, name)
		if err != nil {
			return err
		}
		if err := checkFit(name, &s); err != nil {
			return err
		}
		if isBusy(&s) {
			return fmt.Errorf("%s runs already", name)
		}
	}
	return nil
}

func checkFit(name string, s *systemd.Unit) error {
	switch {
	case !s.Load.IsLoaded():
		return fmt.Errorf("systemd cannot load %s (%s): see systemctl status %s", name, s.Load, input.ShellWord(name))
	case !s.OneShot:
		return fmt.Errorf("%s needs Type=oneshot, so that systemd tells when the update has ended", name)
	case s.RefusesStart:
		return fmt.Errorf("%s has RefuseManualStart=yes", name)
	}
	return nil
}

// Reset is Check that also forgets the last result. It must precede Start.
func (u Unit) Reset(ctx context.Context) error {
	if err := u.Check(ctx); err != nil {
		return err
	}
	if err := os.Remove(u.resultFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Start begins the update, and does not wait for it. After an error it may run all the same.
func (u Unit) Start(ctx context.Context) error { return u.Systemd.Start(ctx, u.runner()) }

// Result returns the state of the update that was started last. After an error it may still run.
func (u Unit) Result(ctx context.Context) (Result, error) {
	for _, name := range []string{u.runner(), u.Name} { // in this order, because the first starts the second
		if s, err := u.Systemd.Unit(ctx, name); err != nil || isBusy(&s) {
			return Result{IsRunning: true}, err
		}
	}
	var r Result
	text, err := os.ReadFile(u.resultFile())
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		r = Result{IsLost: true, Failure: fmt.Sprintf("%s has left no result, so it was killed or could not start", u.runner())}
	}
	return r, nil
}
