package systemd

import (
	"context"
	"errors"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// job is the property Job of a unit. Its ID is 0 if the unit has none.
type job struct {
	ID   uint32
	Path dbus.ObjectPath
}

// ErrNoActivationDetails says that systemd does not tell who has queued a job. It does so since version 252.
var ErrNoActivationDetails = errors.New("systemd does not tell who has queued a job")

// Trigger returns the timer or path unit that has queued the job of a unit, also if that job was merged with another one.
// The name is "" if anybody else has queued the job, or if the unit has none.
func (m Manager) Trigger(ctx context.Context, unit string) (string, error) {
	u, err := m.Unit(ctx, unit)
	if err != nil || !u.HasJob {
		return "", err
	}

	all, err := properties(ctx, u.job.Path)
	if bus.IsRefused(err, bus.UnknownObject) { // the job has just ended
		return "", nil
	}
	if err != nil {
		return "", err
	}
	if _, ok := all["ActivationDetails"]; !ok {
		return "", ErrNoActivationDetails
	}

	var details []struct{ Key, Value string }
	err = all.Store(map[string]any{"ActivationDetails": &details})
	for _, detail := range details {
		if detail.Key == "trigger_unit" {
			return detail.Value, nil
		}
	}
	return "", err
}

// OwnJob returns the unit of this process, and whether it has a job that restarts it. Such a job becomes a start as soon as
// the unit has stopped.
func (Manager) OwnJob(ctx context.Context) (unit string, isRestart bool, err error) {
	all, err := properties(ctx, manager.Path+"/unit/self")
	if err != nil {
		return "", false, err
	}
	var own job
	if err := all.Store(map[string]any{"Id": &unit, "Job": &own}); err != nil || own.ID == 0 {
		return unit, false, err
	}

	var jobType string
	err = property(ctx, jobAt(own.Path), "JobType", &jobType)
	return unit, jobType == "restart", err
}

func jobAt(path dbus.ObjectPath) bus.Object {
	return bus.Object{Service: systemd1, Path: path, Interface: systemd1 + ".Job"}
}

// RunningJobs returns the units whose jobs run, and do not wait for other jobs.
func (Manager) RunningJobs(ctx context.Context) (units []string, err error) {
	var jobs []sddbus.JobStatus
	err = ask(ctx, "ListJobs", nil, &jobs)
	for _, job := range jobs {
		if job.Status == "running" {
			units = append(units, job.Unit)
		}
	}
	return units, err
}
