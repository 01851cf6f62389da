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
