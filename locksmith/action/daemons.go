package action

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

const recordTimeout = time.Minute // of the calls to systemd before the handover, and again of those after it

// recordDaemons lists the daemons of a machine that the command itself reboots, so that the agent of the next boot can check them.
// Call it before the handover, which can make clients crash. Call save after the handover, and before the reboot.
//
// An error only leads to a warning: a user who may reboot the machine need not have the right to write the agent's state.
func (m *Machine) recordDaemons(ctx context.Context, p *pipeline.Pipeline) (save func()) {
	machine := daemons.Machine{Systemd: systemd.Manager{}, Candidates: p.Admission.Candidates, BootID: p.Request.BootID}
	now := time.Now()

	short, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	list, err := machine.Record(short, nil, now)

	return func() {
		if m.StateDir == "" || systemd.IsInaccessible(err) {
			return
		}
		if err == nil {
			err = m.saveDaemons(ctx, machine, journal.RebootList{BootID: machine.BootID, Fence: p.Slot().Fence(), Daemons: list}, now)
		}
		if err != nil {
			m.Warn("cannot record the running services, so check yourself that they are back after the reboot: " + err.Error())
		}
	}
}

func (m *Machine) saveDaemons(ctx context.Context, machine daemons.Machine, list journal.RebootList, recordedAt time.Time) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	list.Daemons, err = machine.NoteHandover(ctx, list.Daemons, recordedAt)
	if err != nil {
		return err
	}
	return journal.LeaveRebootList(m.StateDir, list)
}
