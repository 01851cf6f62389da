package reason

// Code is the kind of a reason. Later releases may add codes. The comment after each goes into the manual.
type Code string

// The schedules and the slots of the group.
const (
	Window         Code = "window"           // the machine's own window is closed
	GroupWindow    Code = "group-window"     // the group's window is closed
	NoCommonWindow Code = "no-common-window" // the two windows never leave time for a reboot
	TooSoon        Code = "too-soon"         // the pause between machines is not over
	OnHold         Code = "on-hold"          // an operator has put the machine on hold
	Paused         Code = "paused"           // the group or the cluster is paused
	Full           Code = "full"             // every slot of the group is taken
	ClusterLimit   Code = "cluster-limit"    // all groups together have reached their limit
	ZoneLimit      Code = "zone-limit"       // a limit of the zones is reached
	MemberDown     Code = "member-down"      // the machine of another member of the store is down
	Canary         Code = "canary"           // an earlier stage comes first, has not soaked, or has not run the kernel in the subject
	Queue          Code = "queue"            // it is another machine's turn
	LongQueue      Code = "long-queue"       // the machine waits to be called; the plan of the group in the subject has the reason
	Busy           Code = "busy"             // the machine is going down in another way
)

// The blockers. Their codes are the labels of the metric locksmithd_blocked.
const (
	Inhibitor    Code = "inhibitor"    // a program holds a shutdown lock; the subject is that program
	Users        Code = "users"        // somebody is logged in
	Uptime       Code = "uptime"       // the machine is still booting, or has not been up for long enough
	Command      Code = "command"      // a command of the blockers forbids the reboot
	Prometheus   Code = "prometheus"   // an alert fires in Prometheus
	Alertmanager Code = "alertmanager" // an alert fires in Alertmanager
	Kubernetes   Code = "kubernetes"   // the blocker for Kubernetes objects, as to a blocking pod
	SoftReboot   Code = "soft-reboot"  // the machine cannot do the soft reboot that its settings ask for
	Quorum       Code = "quorum"       // the store would lose its quorum without the machine
	Settings     Code = "settings"     // the agent cannot use its files
	Spent        Code = "spent"        // the machine has had its reboot for this request
	Cancelled    Code = "cancelled"    // somebody has run shutdown -c
	DrainLoop    Code = "drain"        // a blocker has objected after each of several drains
	RebootLoop   Code = "loop"         // the machine has rebooted too often in a row
)

// Services under lock-leader@. The subject is the unit.
const (
	Standby       Code = "standby"        // no other machine is known to be ready to run the service; also a label of locksmithd_blocked
	SoleCandidate Code = "sole-candidate" // a warning: no other machine is a candidate
	NotLeading    Code = "not-leading"    // the machine stands by, so a restart has started nothing
)

// JobRunning is a label of locksmithd_blocked too.
const JobRunning Code = "job-running" // the unit in the subject runs under lock-timer@, and the machine waits for its end

// Rollouts. The subject is the ID of the rollout.
const (
	RolloutScheduled Code = "rollout-scheduled" // the rollout has not begun
	RolloutStaggered Code = "rollout-staggered" // the machines of a large rollout join the queue one after another
	RolloutPaused    Code = "rollout-paused"    // the rollout is paused
	RolloutExpired   Code = "rollout-expired"   // the rollout has expired while it was paused, and nobody has cancelled it
	RolloutEnded     Code = "rollout-ended"     // the rollout asks nothing more of the machine
	RolloutRefused   Code = "rollout-refused"   // the agent does not follow the rollout
)

// AwaitsRollout is a reason of its own, and a label of locksmithd_blocked.
const AwaitsRollout Code = "awaits-rollout" // machines of the group in the subject reboot only in rollouts

// Updates. The subject is the unit that updates the machine.
const (
	Updating     Code = "updating"      // the update runs
	UpdateFailed Code = "update-failed" // the update has failed or was interrupted
	UpdateUnfit  Code = "update-unfit"  // the agent cannot start the update; also a label of locksmithd_blocked
)

// The preparation of an update, while the machine serves. The subject is the ID of the rollout.
const (
	Preparing     Code = "preparing"      // the machine records or downloads the versions of its update; also a label of locksmithd_blocked
	PrepareFailed Code = "prepare-failed" // the package manager cannot prepare the update, and tries again; also a label of locksmithd_blocked
	VersionsGone  Code = "versions-gone"  // the machine can no longer install the versions that it has recorded

	VersionUntried Code = "version-untried" // the machine has recorded a newer version than its canaries have run; also a label of locksmithd_blocked
)

// Warnings about how a machine is set up for updates. They stop nothing.
const (
	NoNeedrestart Code = "no-needrestart" // a warning: needrestart is not installed
	OtherUpdater  Code = "other-updater"  // a warning: another program installs updates; the subject is its timer

	UnreadBlacklist Code = "unread-blacklist" // a warning: updates install the packages that unattended-upgrades excludes
)

// What plans and reports conclude about a machine. No agent reports these.
const (
	NoAgent  Code = "no-agent"  // the machine's agent does not respond
	NoWindow Code = "no-window" // no window opens in time
	StayedUp Code = "stayed-up" // the machine's drain was undone, and it keeps its slot until its checks pass
	Overdue  Code = "overdue"   // a step or a wait takes too long
	Skipped  Code = "skipped"   // an operator has taken the machine out of the rollout
	Damaged  Code = "damaged"   // the subject is a key that cannot be read
)

// The steps of a machine that goes down.
const (
	NotRequested  Code = "not-requested"  // the request has ended
	TriggerFailed Code = "trigger-failed" // a trigger gives no answer
	Moved         Code = "moved"          // new settings put the machine elsewhere
	LoggedIn      Code = "logged-in"      // users have been warned, and have time left
	NotDrained    Code = "not-drained"    // the machine has hooks, and a command does not run them
	DrainFailed   Code = "drain-failed"   // a hook before the reboot has failed
	ActionFailed  Code = "action-failed"  // the reboot or the restart was refused, or has failed
	SlotLost      Code = "slot-lost"      // somebody has released the slot, or the store cannot record its next phase
	UnitStopped   Code = "unit-stopped"   // the subject is a unit that was not running, and is left so
	Unhealthy     Code = "unhealthy"      // a health check fails; a subject is a unit that has failed since the reboot or update
	Stabilizing   Code = "stabilizing"    // all checks pass, but not for long enough yet
	OldRelease    Code = "old-release"    // the machine has booted its old kernel or system again
	BackingOff    Code = "backing-off"    // the agent waits before its next attempt
	StepFailed    Code = "step-failed"    // a step is retried, as when the store does not answer
	Other         Code = "other"          // only the detail tells
)
