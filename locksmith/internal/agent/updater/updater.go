// Package updater takes a machine through the package update that a rollout asks for, and checks afterwards that the update has
// broken nothing. The installation itself runs in a systemd unit, so that it survives a restart of the agent.
//
//	prepare ──► slot ──► drain ──► install ──► checks ──► back in service ──► soak ──► rest of the trial
//
// The agent decides when each step may run, because it has the slot. The journal is the one record of an update's progress, and only
// an [Updater] changes that record. The report to the rollout is derived from the record: see [Updater.save].
//
// # Terms
//
//   - A record is the list of package versions that the package manager has chosen for an update.
//   - An update is unverified from the start of its unit until the machine has passed its health checks.
//   - A repair is an update of a machine that an earlier update has taken out of service.
//   - A canary is a machine in the first of several stages of a rollout. The soak is how long an updated machine must stay healthy
//     before later stages follow.
//   - An updated machine is on trial until its rollout is over. It relapses if it passes its checks, and becomes unhealthy during
//     the trial.
//   - A daemon is a service that is meant to keep running. Package daemons has the rules.
//   - An elected service runs under lock-leader@ on one machine at a time, its leader. The other machines are its standbys.
//   - A suspect is an elected service that has failed on this canary, and has not passed a soak here since.
//
// # Files
//
//   - prepare.go has the steps on the machine that still serves. They record and download the versions to install.
//   - install.go has the steps on the drained machine. They lead through [journal.UpdateRuns] to [journal.UpdateInstalled].
//   - failure.go has the ways into and out of [journal.UpdateFailed], and reports relapses.
//   - services.go checks the daemons until the end of the soak, and trial.go for the rest of the trial.
//   - shutdown.go checks for a shutdown that the update has scheduled.
//   - elected.go checks the elected services, and moves them to a canary.
//   - earlier.go reads the lists of services that earlier releases have left on the disk.
package updater

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/canary"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// Updater takes one update at a time through its steps. Only the agent's goroutine may use it.
// Call [Updater.Recover] when the journal and the participant are loaded.
type Updater struct {
	*setup.Setup
	Journal     *journal.Journal
	Participant *participant.Participant
	Canary      *canary.Watch

	preparation      preparation // of the next update
	survey           survey      // the health checks before and after the last drain
	startErr         error       // why the unit of the running update may not have started
	packagesListed   time.Time   // when ReviewSoak last looked for a rollback
	servicesChecked  time.Time   // when CheckServices last ran
	daemonsRetired   time.Time   // when RetireDaemons last looked at the list
	handedBack       []string    // the elected services that the canary has given up since its last update
	hasRecoveredOnce bool        // a relapse of the last update has ended
}

// Phase returns how far the update is.
func (u *Updater) Phase() journal.UpdatePhase { return u.Journal.Update.Phase() }

// IsUnverified reports whether an update has begun, and the machine has not passed its checks since.
func (u *Updater) IsUnverified() bool { return u.Phase() != journal.NoUpdate }

// BeganInThisBoot reports whether there is an unverified update that no reboot has followed.
func (u *Updater) BeganInThisBoot() bool { return u.Journal.Update.BootID == u.BootID }

// EndedAt returns when the unit of the last update ended.
func (u *Updater) EndedAt() time.Time { return u.Journal.Updated }

// UndrainsFirst reports whether the health checks of the updated machine can pass only after the undrain.
func (u *Updater) UndrainsFirst() bool { return u.Journal.Update.UndrainsFirst }

// Finish records that the machine has passed its checks, and is in service again. It reports the services that are still down,
// unless the update has a reboot to come.
func (u *Updater) Finish(ctx context.Context, now time.Time) {
	if u.awaitsChecks() && !u.Participant.AwaitsReboot() {
		u.reportDaemons(ctx, now)
	}
	if u.IsUnverified() {
		u.rememberDaemons()
	}

	u.Journal.FinishUpdate()
}

// save records that the update is installed or has failed. The report is written first: after a crash between the two writes,
// the journal makes the next agent repeat the step.
func (u *Updater) save(record journal.Update, now time.Time) {
	u.Participant.ReportUpdate(u.whyFailed(&record), now)
	u.Journal.SetUpdate(record)
}
