package daemons

import (
	"context"
	"encoding/json"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/command"
)

// Systemd is a [LocalSystemd] or a simulation.
type Systemd interface {
	ServicesIn(ctx context.Context, states ...string) ([]string, error)
	Component(ctx context.Context, name string) (bus.Component, error)
	Processes(ctx context.Context, unit string) ([]bus.Process, error)
	FileState(ctx context.Context, unit string) (string, error)
	// LastResult returns the result of the last run of a service that has ended, or "" if that is unknown.
	LastResult(ctx context.Context, unit string) string
	Start(ctx context.Context, unit string) error
	QueueRestart(ctx context.Context, unit string) error
}

// LocalSystemd is the service manager of this machine.
type LocalSystemd struct{ bus.Systemd }

// The IDs of the messages in which systemd logs the end of a unit's run.
const (
	unitSucceeded = "7ad2d189f7e94e70a38c781354912448"
	unitFailed    = "d9b373ed55a64feb8242e02dbe79a49c"
)

// LastResult reads the journal, because systemd forgets the result when it restarts a service.
func (LocalSystemd) LastResult(ctx context.Context, unit string) string {
	output, err := command.Run(ctx, []string{
		"journalctl", "--boot", "--quiet", "--lines=1", "--output=json", "--output-fields=MESSAGE_ID,UNIT_RESULT",
		"_PID=1", "UNIT=" + unit, "MESSAGE_ID=" + unitSucceeded, "MESSAGE_ID=" + unitFailed,
	}, command.Options{})
	if err != nil {
		return ""
	}

	var end struct {
		MessageID string `json:"MESSAGE_ID"`
		Result    string `json:"UNIT_RESULT"`
	}
	if err := json.Unmarshal([]byte(output.Stdout), &end); err != nil {
		return ""
	}

	if end.MessageID == unitSucceeded {
		return "success"
	}
	return end.Result
}
