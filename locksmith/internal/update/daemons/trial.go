package daemons

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// JudgeFailures is Judge for a machine that is back in its operator's hands. Its verdict has only the daemons that have failed or
// crashed. One that somebody has stopped or disabled does not count. Neither does a clean exit, which is how a daemon obeys kill
// or its own command to stop.
func (m Machine) JudgeFailures(ctx context.Context, list List, since, now time.Time) (Verdict, error) {
	list, err := m.startedOrFailed(ctx, list)
	if err != nil {
		return Verdict{}, err
	}

	v, err := m.Judge(ctx, list, since, now)
	if err != nil {
		return Verdict{}, err
	}

	failures := Verdict{Crashing: v.Crashing}
	for _, name := range v.Dead {
		c, err := m.read(ctx, name)
		if err != nil {
			return Verdict{}, err
		}
		if c.State() == systemd.Failed && !m.hasFailedInStop(ctx, c) {
			failures.Dead = append(failures.Dead, name)
		}
	}
	return failures, nil
}

// startedOrFailed returns the part of a list that can have failed or crashed. That spares the reads of most units, for the days that
// a trial may last.
func (m Machine) startedOrFailed(ctx context.Context, list List) (List, error) {
	started, err := m.Systemd.StartedServices(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the services: %w", err)
	}

	failed, err := m.Systemd.FailedUnits(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the failed units: %w", err)
	}

	names := slices.Concat(started, failed)
	return slices.DeleteFunc(slices.Clone(list), func(d Daemon) bool { return !slices.Contains(names, d.Name) }), nil
}
