package daemons

import "time"

// Daemon is a service that ran before an update or waited for a connection, or the enabled socket of one that waited.
// An entry of another [Kind] stands for a service that had done its work, or a mount that was active.
// The fields without a JSON name are saved as [savedDaemon] says.
type Daemon struct {
	Name       string    `json:"name"`
	RecordedAt time.Time `json:"recorded_at"`
	BootID     string    `json:"boot_id"` // in which it was recorded

	// These say how it was then.

	Kind      Kind      `json:"kind,omitempty"`
	Before    Condition `json:"-"`
	Boot      Boot      `json:"-"`
	IsElected bool      `json:"elected,omitempty"` // only lock-leader@ or lock-timer@ may start it
	IsWorker  bool      `json:"worker,omitempty"`  // systemd restarted it, or its socket started it for short runs
	IsJob     bool      `json:"job,omitempty"`     // it has a timer
	IsIdle    bool      `json:"idle,omitempty"`    // it waited for a connection, and Start leaves it so
	// IsGenerated says that only a generator enabled it, as Debian's does for each PostgreSQL cluster that has its config file.
	IsGenerated bool `json:"generated,omitempty"`
	// File is its unit file or, if that is a link, the path by which it was enabled. It is empty if that is unknown.
	File string `json:"file,omitempty"`
	// KnowsLinks says that Boot takes runtime links into account. It is false in the lists of release 8 and earlier.
	KnowsLinks bool `json:"knows_links,omitempty"`

	// These say what has happened since.

	Progress Progress `json:"-"`
	// FailedInInstall says that the daemon has failed during the installation. A reboot erases that from systemd, and may leave the
	// daemon down. So Start tries it even if the boot does not, unless a cluster manager may own it.
	FailedInInstall bool `json:"failed_in_install,omitempty"`
	// ExcusedAt is when a retry has changed Boot from Enabled to PulledIn.
	ExcusedAt time.Time `json:"excused_at,omitzero"`
	// RecoveredAt is when it was found running again after the update was over. It then stays on the list only for a recent crash.
	RecoveredAt time.Time `json:"recovered_at,omitzero"`
	// IsStranded says that it has stopped with the handover of an elected service, which does not start it on the next leader.
	// Start leaves it alone, because it may be meant to run only beside that service.
	IsStranded bool `json:"stranded,omitempty"`
	// IsDrained says that the drain stops the daemon. From Record until NoteDrain, that is assumed.
	IsDrained bool `json:"drained,omitempty"`
	// StartedIn is the phase in which Start has dealt with the daemon since the last Record: see [Machine.phase].
	StartedIn string `json:"started_in,omitempty"`
	// MayEnd excuses the clean end of a daemon that was never enabled: the installation has left it alone, or an operator has
	// repeated the update without it.
	MayEnd bool `json:"may_end,omitempty"`
	// RestartedIn is the boot in which the daemon is known to have been started since it was recorded.
	RestartedIn string `json:"restarted_in,omitempty"`
}

// Kind says which rules apply to an entry of a list.
type Kind string

// The kinds.
const (
	Service Kind = ""        // a daemon, or its socket
	Oneshot Kind = "oneshot" // a service of any Type= that stays active after its work, by RemainAfterExit=
	Task    Kind = "task"    // a service that the boot runs, and that is inactive after its work
	Mount   Kind = "mount"
)

// Condition says how well a daemon worked when it was recorded.
type Condition int

// The conditions.
const (
	Steady  Condition = iota // it ran, or waited for a connection
	Flaky                    // it crashed now and then
	Broken                   // it had failed or was crashing
	Died                     // it had died or was crashing, and counts all the same: see [Memory]
	Stopped                  // it ran in an earlier update of a canary, and systemd has stopped it since
	New                      // it was started only afterwards, as by the installation, so it may be meant to end
)

// Boot says whether a boot starts a daemon.
type Boot int

// The ways in which a daemon belongs to the boot.
const (
	NotAtBoot Boot = iota
	// PulledIn excuses a daemon that nothing starts at a boot anymore. It was not enabled, and only a device, a runtime link or
	// a target that somebody had started pulled it in. Or an operator has retried the update while it was disabled and down.
	// A oneshot service or a mount is PulledIn unless it has been enabled itself.
	PulledIn
	Enabled // each boot starts it
)

// Progress says what an operator knows of a daemon since the last Record.
type Progress int

// The steps of that progress, in order.
const (
	Unjudged Progress = iota
	Judged            // the checks have looked at it, and have reported it if it was disabled
	Retried           // an operator has retried the update after that; the next Record acts on it
)

// Counts reports whether the daemon is judged. One that was already out of service is not.
func (d *Daemon) Counts() bool { return d.Before != Broken && d.Before != Stopped }

// isEnabled reports whether each boot had to start the daemon when it was recorded.
func (d *Daemon) isEnabled() bool { return d.Boot == Enabled && !d.IsElected }
