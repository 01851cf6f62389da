package daemons

import (
	"context"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Systemd is a [systemd.Manager] or a simulation.
type Systemd interface {
	StartedServices(ctx context.Context) ([]string, error)
	ListeningSockets(ctx context.Context) ([]string, error)
	FinishedServices(ctx context.Context) ([]string, error)
	ConfiguredMounts(ctx context.Context) ([]string, error)
	FstabMounts(ctx context.Context) ([]string, error)
	FailedUnits(ctx context.Context) ([]string, error)
	Unit(ctx context.Context, name string) (systemd.Unit, error)
	Processes(ctx context.Context, unit string) ([]systemd.Process, error)
	LastResult(ctx context.Context, unit string) systemd.Result
	WasStopped(ctx context.Context, unit *systemd.Unit) bool
	RuntimeStarters(ctx context.Context, unit *systemd.Unit) ([]string, error)
	Start(ctx context.Context, unit string) error
	QueueRestart(ctx context.Context, unit string) error
}

// snapshot is a Systemd that reads each unit only once. The rules follow the relations of each unit to the same few targets,
// and a read takes milliseconds.
type snapshot struct {
	Systemd
	units map[string]systemd.Unit
}

// withSnapshot returns the machine for one pass over its units that changes none of them.
func (m Machine) withSnapshot() Machine {
	m.Systemd = snapshot{Systemd: m.Systemd, units: map[string]systemd.Unit{}}
	return m
}

func (s snapshot) Unit(ctx context.Context, name string) (systemd.Unit, error) {
	if u, isKnown := s.units[name]; isKnown {
		return u, nil
	}

	u, err := s.Systemd.Unit(ctx, name)
	if err != nil {
		return systemd.Unit{}, err
	}
	s.units[name] = u
	return u, nil
}
