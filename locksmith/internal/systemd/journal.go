package systemd

import (
	"context"
	"encoding/json"

	"github.com/coordd/coordd/locksmith/internal/host/command"
)

// This file reads from the journal what the properties of a unit do not tell.

// The IDs of the messages in which systemd logs the end of a unit's run, and the end of a job that has stopped the unit.
const (
	unitSucceeded = "7ad2d189f7e94e70a38c781354912448"
	unitFailed    = "d9b373ed55a64feb8242e02dbe79a49c"
	unitStopped   = "9d1aaa27d60140bd96365438aad20286"
)

// LastResult returns the result of the last run of a service that has ended, or zero if that is unknown. It reads the journal,
// because systemd forgets the result when it restarts a service.
func (Manager) LastResult(ctx context.Context, unit string) Result {
	end := lastMessage(ctx, unit, unitSucceeded, unitFailed)
	if end.ID == unitSucceeded {
		return Result{"success"}
	}
	return Result{end.Result}
}

// WasStopped reports whether a unit is down because systemd was told to stop it, whatever the result of that stop was. The journal
// has the stop job. If the journal no longer has the end of the unit's last run, the unit's times decide.
func (Manager) WasStopped(ctx context.Context, u *Unit) bool {
	if !u.IsDown() || u.hasDiedFirst() {
		return false
	}

	end := lastMessage(ctx, u.ID, unitSucceeded, unitFailed, unitStopped)
	if end.ID == "" {
		return u.seemsStopped()
	}
	return end.ID == unitStopped && end.JobType == "stop" // the first half of a restart has the same message
}

// message is an entry of the journal that systemd has written about a unit.
type message struct {
	ID      string `json:"MESSAGE_ID"`
	Result  string `json:"UNIT_RESULT"`
	JobType string `json:"JOB_TYPE"`
}

// lastMessage returns the newest message of this boot about a unit that has one of the IDs. It is zero if none can be read.
func lastMessage(ctx context.Context, unit string, ids ...string) (last message) {
	argv := []string{
		"journalctl", "--boot", "--quiet", "--lines=1", "--output=json", "--output-fields=MESSAGE_ID,UNIT_RESULT,JOB_TYPE",
		"_PID=1", "UNIT=" + unit,
	}
	for _, id := range ids {
		argv = append(argv, "MESSAGE_ID="+id)
	}

	output, err := command.Run(ctx, argv, command.Options{})
	if err != nil {
		return message{}
	}
	if err := json.Unmarshal([]byte(output.Stdout), &last); err != nil {
		return message{}
	}
	return last
}
