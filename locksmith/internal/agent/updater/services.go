package updater

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// The daemons that ran before an update must run after it. Otherwise one without a health check could die on all machines unnoticed.
// Package daemons knows how to list, start and judge them. This file calls it at each step of an update, and keeps the list in the journal:
//
//	RecordDaemons ──► handover ──► KeepDaemons ──► drain ──► noteDrain ──► install ──► noteNewDaemons
//	              ──► StartDaemons ──► undrain ──► CheckServices, until the soak is over ──► RetireDaemons
//
// Several conditions tell how far the last update has come. The first is from the journal. u.Participant, which takes part in the
// rollouts for this machine, has the next three:
//
//   - IsUnverified: the update has begun, and the machine has not passed its checks since. The update may still run, or have failed.
//   - AwaitsReboot: the update needs a reboot that has not happened.
//   - AwaitsReturn: the update is installed, and its rollout still waits for the machine to reboot or to pass its checks.
//   - MustRecover: the machine had passed its checks, but has relapsed, and its daemons must run again.
//   - awaitsChecks combines IsUnverified and AwaitsReturn: the update is installed, and checks are still to come.

// retirePoll is how often the agent looks at the daemons that have not passed their last update.
const retirePoll = time.Minute

func (u *Updater) daemons() daemons.Machine { return u.Journal.DaemonHost() }

// record lists the daemons for the next update. On a canary, or a machine that updates again, the list also has those that ran in
// earlier updates, so that a daemon cannot escape the check by being down already.
func (u *Updater) record(ctx context.Context, now time.Time) (daemons.List, error) {
	machine := u.daemons()
	if next := u.Participant.NextUpdate(now); next.IsCanary || next.IsRepeat {
		machine.Vouched = u.memory()
	}
	return machine.Record(ctx, u.Journal.Daemons(), now)
}

// NoteRetry is called when an operator retries a failed update. That accepts the daemons which were reported as disabled, so the
// retry does not fail for them again.
func (u *Updater) NoteRetry() {
	if list := u.Journal.Daemons(); len(list) > 0 {
		list.NoteRetry()
		u.saveDaemons(list)
	}
}

// rememberDaemons saves the daemons of an update that is over: for the rest of its trial, and because any machine may be
// the canary of the next update.
func (u *Updater) rememberDaemons() {
	memory := u.memory()
	memory.Add(u.Journal.Daemons())
	u.Journal.SetPackages(journal.RanFirst, memory.New)
	u.Journal.SetPackages(journal.Ran, memory.Ran)
	u.Journal.SetTrialDaemons(u.Journal.Daemons())
}

// memory returns the names of the daemons that ran in earlier updates.
func (u *Updater) memory() daemons.Memory {
	return daemons.Memory{Ran: u.Journal.Packages(journal.Ran), New: u.Journal.Packages(journal.RanFirst)}
}

// awaitsUndrain reports whether hooks may keep daemons from running.
func (u *Updater) awaitsUndrain() bool { return u.Journal.HooksMayStopDaemons() }

// RecordDaemons lists the daemons of a machine that is about to be drained for an update. After an error the update must not begin.
func (u *Updater) RecordDaemons(ctx context.Context, now time.Time) (daemons.List, error) {
	if !u.Participant.RequestsUpdate() {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return u.record(ctx, now)
}

// KeepDaemons saves the list that RecordDaemons made at recordedAt, and notes which daemons the handover of the elected services
// has stopped since. It precedes the hooks of the drain. After an error the update must not begin.
func (u *Updater) KeepDaemons(ctx context.Context, list daemons.List, recordedAt time.Time) error {
	if !u.Participant.RequestsUpdate() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := u.daemons().NoteHandover(ctx, list, recordedAt)
	if err != nil {
		return err
	}

	// hasRecoveredOnce says that the machine has recovered from a relapse of its last update, which makes crashPeriod longer in the
	// next relapse. That must not count against the new update, so it is cleared here, unless the machine is in such a relapse.
	u.hasRecoveredOnce = u.hasRecoveredOnce && u.Participant.HasRelapsed()
	return u.Journal.SetDaemons(list)
}

// noteDrain notes which daemons the drain has stopped. That decides which ones the agent may start after the installation.
func (u *Updater) noteDrain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	list := u.Journal.Daemons()
	u.Warn("cannot tell which services the drain has stopped", u.daemons().NoteDrain(ctx, list))
	u.saveDaemons(list)
}

// noteNewDaemons adds the daemons that the installation has started.
func (u *Updater) noteNewDaemons(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	list, err := u.daemons().AddNew(ctx, u.Journal.Daemons(), now)
	u.Warn("cannot tell which services the update has added", err)
	u.saveDaemons(list)
}

// reportDaemons warns of the services that are down although the machine has passed its checks.
func (u *Updater) reportDaemons(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	for _, warning := range u.daemons().Warnings(ctx, u.Journal.Daemons(), now) {
		u.Participant.ReportWarning(line.Of(warning, maxError))
	}
}

func (u *Updater) saveDaemons(list daemons.List) {
	u.Warn("cannot save the list of services", u.Journal.SetDaemons(list))
}

// recordIfAllPass records the daemons for an update that installs nothing. It reports false, and saves nothing, if a daemon
// that would count against the update has failed.
func (u *Updater) recordIfAllPass(ctx context.Context, now time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	// Check the daemons that have not passed the previous update, and then those of this one.
	verdict, err := u.daemons().Review(ctx, u.Journal.Daemons(), now)
	if err != nil || len(verdict.Failing()) > 0 {
		return false
	}

	list, err := u.record(ctx, now)
	if err != nil || list.HasFailed() {
		return false
	}

	u.hasRecoveredOnce = false // the relapses of the previous update do not count against this one
	u.saveDaemons(list)

	// This update has no drain. But a new list assumes that the drain stops its daemons, until noteDrain finds them still running.
	u.noteDrain(ctx)
	u.rememberDaemons()
	return true
}

// StartDaemons precedes each round of checks after an update. It starts what the update or its reboot has left down.
func (u *Updater) StartDaemons(ctx context.Context) {
	if !u.awaitsChecks() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	machine, list := u.daemons(), u.Journal.Daemons()
	machine.InstalledNothing = len(u.Journal.Packages(journal.ByUpdate)) == 0
	started, err := machine.Start(ctx, list)
	if len(started) > 0 {
		u.Log.Info("starting services that ran before the update", "services", started)
	}

	u.Warn("cannot start all services that ran before the update", err)
	u.saveDaemons(list)
}

// ChecksAfterUndrain reports whether [Updater.CheckServices] waits for the undrain. The checks must then run again after it.
func (u *Updater) ChecksAfterUndrain(now time.Time) bool {
	return u.awaitsUndrain() && u.IsOnTrial(now)
}

// CheckServices is the health check of the daemons and the elected services. It applies from the undrain until the rollout of the
// update is over.
func (u *Updater) CheckServices(ctx context.Context, now time.Time) error {
	// Look back beyond the previous check, so that a service which crashed and was restarted still counts.
	since := cmp.Or(u.servicesChecked, now).Add(-u.crashPeriod())
	u.servicesChecked = now

	isSoakOver := !u.mustRunDaemons(now)
	if isSoakOver {
		u.clearSuspects(ctx)
	}
	if u.awaitsUndrain() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	// After the soak, an operator may stop a daemon, so only failures and crashes count. checkAfterSoak looks for those among all
	// daemons of the update, except the ones in its list argument.
	if isSoakOver {
		return u.checkAfterSoak(ctx, nil, since, now)
	}

	// A failed daemon is reported first, but checkElected runs in any case, because it notes suspects.
	electedErr := u.checkElected(ctx, since)
	if err := u.checkDaemons(ctx, since, now); err != nil {
		return err
	}
	if electedErr != nil {
		return electedErr
	}

	// A relapse after the soak also leads here, because daemons must run again. The journal's list then has only those that have not
	// passed, and checkDaemons has just judged them. The other daemons of the update are still on trial, so checkAfterSoak judges those.
	return u.checkAfterSoak(ctx, u.Journal.Daemons(), since, now)
}

// checkDaemons fails if a daemon of the list is down, or has crashed after since.
func (u *Updater) checkDaemons(ctx context.Context, since, now time.Time) error {
	list := u.Journal.Daemons()
	verdict, err := u.daemons().Judge(ctx, list, since, now)
	if err != nil {
		return err
	}
	if list.NoteJudged() {
		u.saveDaemons(list)
	}

	if err := u.explain(ctx, verdict, list); err != nil {
		return err
	}

	// A pending daemon has only just started, and may still crash. It delays a machine that is returning to service. Once the machine
	// is back, a restart is no failure. That includes a machine that has passed its checks and serves until the reboot of its update,
	// although awaitsChecks is true for it, because more checks follow that reboot.
	awaitsReboot := !u.IsUnverified() && u.Participant.AwaitsReboot()
	isReturning := u.awaitsChecks() && !awaitsReboot
	if pending := verdict.Pending(); isReturning && len(pending) > 0 {
		return fmt.Errorf("%s has yet to keep running after the update (journalctl -u %s)", pending[0], input.ShellWord(pending[0]))
	}
	return nil
}

// explain returns an error that names the failing daemons of a verdict and says what to do, or nil if there are none.
func (u *Updater) explain(ctx context.Context, verdict daemons.Verdict, list daemons.List) error {
	return u.daemons().Failure(ctx, verdict, func(name string) string { return u.daemons().Explain(ctx, list, name) })
}

// crashPeriod is how long a crash fails the checks. After a second relapse it is a whole soak or, without a soak,
// health.deadline. A service that crashes every few minutes would otherwise recover each time, and never fail the update.
func (u *Updater) crashPeriod() time.Duration {
	if u.hasRecoveredOnce && u.Participant.HasRelapsed() {
		return daemons.CrashPeriod(max(cmp.Or(u.Canary.Soak, u.Settings.Health.Deadline), u.Settings.Health.StableFor))
	}
	return daemons.CrashPeriod(u.Settings.Health.StableFor)
}

// RetireDaemons removes the daemons that have passed from the list when the soak of the last update is over.
// An operator may then stop them.
func (u *Updater) RetireDaemons(ctx context.Context, now time.Time) {
	if !u.Canary.KnowsSoak() || u.mustRunDaemons(now) {
		u.daemonsRetired = time.Time{} // the first look follows the soak immediately, however recent the last one was
		return
	}
	if now.Sub(u.daemonsRetired).Abs() < retirePoll {
		return
	}
	u.daemonsRetired = now

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	unpassed, err := u.daemons().Unpassed(ctx, u.Journal.Daemons(), now)
	u.Warn("cannot tell which services have passed the last update", err)
	if err == nil {
		u.saveDaemons(unpassed)
	}
}

// awaitsChecks reports whether an update is installed, and the machine has yet to pass the checks after it or after its reboot.
// It is false for an update that has failed, because an operator must judge that one.
func (u *Updater) awaitsChecks() bool {
	if u.IsUnverified() {
		return !u.Journal.Update.IsRunning && !u.Journal.Update.HasFailed
	}
	return u.Participant.AwaitsReturn()
}

// mustRunDaemons reports whether every daemon of the list must run. That is so while the installed update awaits its checks, during
// its soak, and while the machine must recover from a relapse.
func (u *Updater) mustRunDaemons(now time.Time) bool {
	if u.IsUnverified() {
		return u.awaitsChecks()
	}
	if u.awaitsChecks() || u.Participant.MustRecover() {
		return true
	}

	// isSoaking ends when a rollout is cancelled. isRecent keeps the check going for the soak time even then, because the next
	// rollout must know what the update has broken.
	isRecent := !u.Journal.LastUpdate.HasFailed && now.Sub(u.Journal.Updated) < u.Canary.Soak
	isSoaking := now.Sub(u.Participant.SoakingSince(now)) < u.Canary.Soak
	return isRecent || isSoaking
}
