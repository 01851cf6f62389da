package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

// The agent judges the daemons after its reboot and its hooks. A unit that is started by hand has neither, and judges them at once.

const (
	stateDir    statedir.Dir = "/var/lib/locksmith-upgrade"
	daemonsFile string       = "daemons.json" // the daemons.List of a run that has not passed

	judgePoll    = 500 * time.Millisecond
	judgeTimeout = 30 * time.Second // for a daemon that systemd starts again, as after the restart of its database
)

func localMachine() daemons.Machine {
	bootID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, no boot excuses a daemon
	return daemons.Machine{
		Systemd:    systemd.Manager{},
		Candidates: handover.In(""),
		BootID:     "boot " + strings.TrimSpace(string(bootID)),
	}
}

// installAndJudge is install that fails unless the daemons which ran before it run after it.
func (w *worker) installAndJudge(ctx context.Context) error {
	list, err := w.recordDaemons(ctx)
	w.warn("cannot record the running services", err)

	if err := w.install(ctx); err != nil {
		return err
	}

	failing, err := w.awaitDaemons(ctx, list)
	if err == nil {
		list.NoteJudged()
	}
	w.warn("cannot note the services for the next update", saveDaemons(list))
	if err != nil {
		return err
	}
	if len(failing) > 0 {
		return fmt.Errorf("these services do not start after the update: %s", strings.Join(failing, ", "))
	}

	w.warn("cannot note that the services run", saveDaemons(nil))
	w.warnOfServices(ctx, list)
	return nil
}

// recordDaemons returns the list of the last run if it cannot make a new one.
func (w *worker) recordDaemons(ctx context.Context) (daemons.List, error) {
	var earlier daemons.List
	_, err := stateDir.ReadJSON(daemonsFile, &earlier)
	w.warn("cannot read what the last update has done to services", err)
	earlier.NoteRetry() // the agent has a list of its own; without an agent, each run is a retry

	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	machine := localMachine()
	list, err := machine.Record(ctx, earlier, time.Now())
	if err != nil {
		return earlier, err
	}

	if err := machine.NoteDrain(ctx, list); err != nil {
		return list, err
	}
	return list, saveDaemons(list)
}

func saveDaemons(list daemons.List) error {
	if err := os.MkdirAll(string(stateDir), 0o755); err != nil {
		return err
	}

	text, _ := json.Marshal(list) // strings can always be encoded
	return stateDir.Write(daemonsFile, string(text))
}

// awaitDaemons starts the daemons that are down, and returns those that fail.
func (w *worker) awaitDaemons(ctx context.Context, list daemons.List) (failing []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, judgeTimeout+busTimeout)
	defer cancel()
	if err := (systemd.Manager{}).Reload(ctx); err != nil { // a package may have disabled a daemon without it
		return nil, fmt.Errorf("reload systemd: %w", err)
	}

	machine := localMachine()
	for began := time.Now(); ; time.Sleep(judgePoll) {
		started, err := machine.Start(ctx, list)
		w.logList("Started again", started)
		if err != nil {
			fmt.Fprintln(w.runner.log, "Cannot start all services again:", err)
		}

		now := time.Now()
		verdict, err := machine.Judge(ctx, list, now.Add(-daemons.SettleTime), now)
		mayChange := len(slices.Concat(verdict.Crashing, verdict.Restarting, verdict.Unsettled)) > 0 && now.Sub(began) < judgeTimeout
		if ctx.Err() != nil || (err == nil && !mayChange) {
			return slices.Concat(verdict.Failing(), verdict.Restarting), err
		}
	}
}

// warnOfServices names the services that have left a list, and those that were dead before, perhaps from an upgrade by hand.
func (w *worker) warnOfServices(ctx context.Context, list daemons.List) {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	for _, warning := range localMachine().Warnings(ctx, list, time.Now()) {
		w.addWarning(warning)
	}
}
