package daemons

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Memory names the enabled daemons that ran in earlier updates of a machine. On a canary, such a daemon counts even if it has died
// since, unless somebody has stopped or disabled it. Otherwise the canary would vouch for a version that does not run on it.
type Memory struct {
	Ran []string
	New []string // those of Ran that only the last installation has started, and that may be meant to end
}

// Remember returns the memory after the update of a list. An update that passes without a daemon does not make the machine forget it.
func (m Memory) Remember(list List) (next Memory) {
	for _, d := range list {
		isKnown := slices.Contains(m.Ran, d.Name)
		if !d.isEnabled() || d.IsJob || (d.IsBroken && !isKnown) {
			continue
		}

		next.Ran = append(next.Ran, d.Name)
		if d.IsNew && !isKnown {
			next.New = append(next.New, d.Name)
		}
	}
	return next
}

// addMissing adds the daemons of Vouched that are enabled and down, and that a list lacks. One that somebody has stopped is only
// named in the report.
func (m Machine) addMissing(ctx context.Context, list List, now time.Time) (List, error) {
	for _, name := range m.Vouched.Ran {
		c, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}

		hasFinished := slices.Contains(m.Vouched.New, name) && c.HasEndedByItself() && c.ExitStatus == 0
		if list.Has(name) || !c.Load.IsLoaded() || !isDown(c.State()) || hasFinished {
			continue
		}

		isEnabled, err := m.isEnabled(ctx, c)
		if err != nil {
			return nil, err
		}
		if !isEnabled {
			continue
		}

		hasDied, err := m.hasDied(ctx, c)
		if err != nil {
			return nil, err
		}
		list = append(list, Daemon{
			Name: name, RecordedAt: now.UTC(), BootID: m.BootID, StartsAtBoot: true, File: linkedFile(c.File),
			HadFailed: hasDied, IsBroken: !hasDied, WasStopped: !hasDied,
		})
	}
	return list, nil
}

// hasDied reports whether a daemon is down although nobody has stopped it.
func (m Machine) hasDied(ctx context.Context, c *systemd.Unit) (bool, error) {
	if c.HasFailed() || c.HasEndedByItself() {
		return true, nil
	}
	return m.lacksRequirement(ctx, c)
}
