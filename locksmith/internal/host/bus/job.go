package bus

import (
	"context"
	"errors"

	"github.com/godbus/dbus/v5"
)

// ErrNoActivationDetails says that systemd does not tell who has queued a job. It does so since version 252.
var ErrNoActivationDetails = errors.New("systemd does not tell who has queued a job")

// Trigger returns the timer or path unit that has queued the job of a unit, also if that job was merged with another one.
// The name is "" if anybody else has queued the job, or if the unit has none.
func (Systemd) Trigger(ctx context.Context, unit string) (string, error) {
	var job struct {
		ID   uint32
		Path dbus.ObjectPath
	}
	if _, err := readUnit(ctx, unit, map[string]any{"Job": &job}); err != nil || job.ID == 0 {
		return "", err
	}

	all, err := allProperties(ctx, systemd1, job.Path, nil)
	if IsRefused(err, UnknownObject) { // the job has just ended
		return "", nil
	}
	if err != nil {
		return "", err
	}
	if _, ok := all["ActivationDetails"]; !ok {
		return "", ErrNoActivationDetails
	}

	details, err := optionalList[struct{ Key, Value string }](all, "ActivationDetails")
	for _, detail := range details {
		if detail.Key == "trigger_unit" {
			return detail.Value, nil
		}
	}
	return "", err
}

// OwnJob returns the unit of this process, and the type of its job, such as "stop" or "restart". The type is "" without a job.
// A restart becomes a "start" as soon as the unit has stopped.
func (Systemd) OwnJob(ctx context.Context) (unit, jobType string, err error) {
	var job struct {
		ID   uint32
		Path dbus.ObjectPath
	}
	_, err = allProperties(ctx, systemd1, manager.path+"/unit/self", map[string]any{"Id": &unit, "Job": &job})
	if err != nil || job.ID == 0 {
		return unit, "", err
	}

	_, err = allProperties(ctx, systemd1, job.Path, map[string]any{"JobType": &jobType})
	return unit, jobType, err
}
