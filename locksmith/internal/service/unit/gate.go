package unit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// ErrUnfit says that a unit cannot run under a holder as it is. Another try will not help.
var ErrUnfit = errors.New("cannot run")

// IsGated reports whether a unit starts only with the permit of u.
func (u *Unit) IsGated(c *systemd.Unit) bool { return slices.Contains(c.Needs, u.Path(PermitFile)) }

// Ungated returns the units of a set that need the gate and lack it. A socket that is not PartOf= the service needs none.
func (u *Unit) Ungated(s *Set) []*systemd.Unit {
	return slices.DeleteFunc(s.Owned(), func(c *systemd.Unit) bool {
		return u.IsGated(c) || !c.Load.IsLoaded() || (unitname.IsSocket(c.ID) && len(c.PartOf) == 0)
	})
}

// makeGate runs the generator again if a gate is missing. At a first boot, systemd applies the presets only after its generators.
// It also does so if the gate may be that of a machine that has left the election, which refuses the holder's starts too.
func (u *Unit) makeGate(ctx context.Context) error {
	s, err := u.ReadSet(ctx)
	if err != nil {
		return err
	}
	refusesStart := slices.ContainsFunc(s.Owned(), func(c *systemd.Unit) bool { return c.RefusesStart })
	if len(u.Ungated(s)) == 0 && !refusesStart {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, ReloadTimeout)
	defer cancel()
	needsReload := !u.IsGated(s.Main) || s.Main.RefusesStart
	if err := u.Systemd.Reload(ctx); err != nil && needsReload {
		return fmt.Errorf("reload systemd for the gate of %s: %w", u.Name, err)
	}
	return nil // CheckFit and package audit tell what is still missing
}

// CheckFit returns [ErrUnfit] unless the unit exists, can be fenced, and starts only with the permit. template names the holder's unit.
func (u *Unit) CheckFit(ctx context.Context, template string) error {
	s, err := u.Read(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("status of %s: %w", u.Name, err)
	case !s.Load.IsLoaded():
		return fmt.Errorf("%w %s: systemd reports %s", ErrUnfit, u.Name, s.Load)
	case s.ID != u.Name:
		return fmt.Errorf("%w %s: it is an alias; use %s@%s", ErrUnfit, u.Name, template, strings.TrimSuffix(s.ID, ".service"))
	case s.PAMName != "":
		return fmt.Errorf("%w %s: with PAMName=, its processes leave its cgroup, and would outlive the lease. Reset that setting in a drop-in", ErrUnfit, u.Name)
	case template == TimerTemplate && u.IsMarked():
		return fmt.Errorf("%w %s: it still has the gate of %s@. To remove it: %s", ErrUnfit, u.Name, LeaderTemplate, u.UngateCommand())
	case s.RefusesStart || s.RefusesStop:
		return fmt.Errorf("%w %s: it has RefuseManualStart= or RefuseManualStop=. Set them to no in a drop-in", ErrUnfit, u.Name)
	case !u.IsGated(&s):
		return fmt.Errorf("%w %s: nothing keeps it from starting by itself, because a drop-in resets its conditions, or "+
			"locksmith-generator has failed. See: systemctl cat %s", ErrUnfit, u.Name, input.ShellWord(u.Name))
	}
	return nil
}
