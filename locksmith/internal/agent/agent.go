package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/bootcheck"
	"github.com/coordd/coordd/locksmith/internal/agent/canary"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/agent/participant"
	"github.com/coordd/coordd/locksmith/internal/agent/presence"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/agent/shutdown"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/agent/updater"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the agent, one step of it, and what the steps of all states share. doc.go shows how the states follow each other.

// Config describes an agent and its machine.
type Config struct {
	setup.Setup
	Units   participant.Units // for rollouts
	Metrics *Metrics

	Notes   []string // for operators, in every status
	Version string   // of the program, for operators
	Boots   []string // earlier boot ids of the machine that other programs have saved

	// DroppedSettings is published in the machine's status: see [slots.Status].
	DroppedSettings []string

	// OthersReboot says that the notes name a program that reboots the machine without a slot.
	OthersReboot bool

	// ChecksGroupName makes the agent refuse a new group whose name looks like a mistake, see [slots.Group.CheckName].
	ChecksGroupName bool

	// Changed, if not nil, signals that Machine.Wanted may have a new answer.
	Changed <-chan struct{}
	// Calls, if not nil, has the requests of 'locksmithctl reboot', see manual.go.
	Calls *manual.Inbox
	// Latest, if not nil, returns the configuration for the next step, see reload.go. inUse is the group that the agent
	// uses now: its client must stay open.
	Latest func(inUse *slots.Group) *Config
	// OnStatus, if not nil, gets the status before each step and each sleep. Unless the agent
	// hangs, it calls it again within the given time.
	OnStatus func(s slots.Status, within time.Duration)
}

// Agent is the state machine of one machine. Only one goroutine may use it.
type Agent struct {
	Config

	journal     journal.Journal         // what the agent remembers on the disk
	requests    trigger.Requests        // whether and why the machine needs a reboot
	participant participant.Participant // the machine's tasks in rollouts
	updater     updater.Updater         // the steps of a package update
	bootCheck   bootcheck.Daemons       // the daemons that must be back after a boot
	pipeline    pipeline.Pipeline       // the slot, and the steps that are taken with it
	notice      shutdown.Notice         // the warning of users, and shutdown -c
	canary      canary.Watch            // the health that later stages rely on
	presence    presence.Presence       // the machine's status and its place in the queue
	poller      poller                  // the periodic check for changes in the store

	terms    admission.Terms // what a request for a reboot is checked against
	hasTerms bool            // terms is current; if not, the next check reads it from the store

	state     State
	since     time.Time   // when the state was entered
	why       reason.List // what keeps the agent in its state
	stepError string      // why the last step failed; "": it did not fail
	over      bool        // Run ends

	// The data of states. The transition into a state sets its data.
	isAsleep bool    // Queued: the machine need not ask for a slot in this step
	attempt  attempt // from Holding to the reboot
	aborted  aborted // GivingUp, and the BackingOff that follows
	arrival  arrival // Verifying and Failed

	// What the last comparison of the machine with the store has found: see compare.go.
	compared  time.Time
	foreign   string // who else has a slot with the machine's id
	hasNoSlot bool   // the machine has no slot in any group; a poll notices when that may have changed
}

// New returns an agent in state Starting.
func New(c Config) *Agent {
	a := &Agent{Config: c}
	a.Calls = cmp.Or(c.Calls, manual.NewInbox())
	a.OnAnswer = c.Metrics.lastContact.SetToCurrentTime
	s, j := &a.Setup, &a.journal
	a.journal = journal.Journal{Setup: s}
	a.requests = trigger.Requests{Setup: s, Journal: j}
	a.notice = shutdown.Notice{Setup: s, Journal: j}
	a.canary = canary.Watch{Setup: s, Journal: j}
	a.bootCheck = bootcheck.Daemons{Setup: s, Journal: j, Slot: a.slot}
	a.participant = participant.Participant{Setup: s, Journal: j, Units: c.Units, Wake: make(chan struct{}, 1)}
	a.updater = updater.Updater{Setup: s, Journal: j, Participant: &a.participant, Canary: &a.canary}
	a.presence = presence.Presence{Setup: s, ChecksGroupName: c.ChecksGroupName}
	a.presence.Join(a.foreignInQueue)
	return a
}

// State returns the current state as operators see it, which is never a substate.
func (a *Agent) State() State { return a.state.published() }

// Step executes one step of the current state. idle is how long the agent may then sleep,
// unless a slot becomes free or a trigger signals a change; 0 is no sleep. After an error
// the state is unchanged, and the step can be retried.
func (a *Agent) Step(ctx context.Context, now time.Time) (idle time.Duration, err error) {
	// Read: a machine that only waits looks for changes on the machine and in the store.
	if a.state.isWithoutSlot() {
		// The list of daemons is kept fresh in case of a crash, but only while the machine is healthy and nobody else has its slot.
		a.bootCheck.Refresh(ctx, now, !a.journal.IsUnhealthy() && a.foreign == "")
		if a.Group != nil {
			a.watchSchedule(ctx, now)
			a.poll(ctx, now)
		}
	}

	// Let rollouts and the preparation of an update advance.
	a.followRollouts(ctx, now)
	if a.state.mayPrepare() {
		a.updater.Prepare(ctx, now)
	}

	// Run the step of the state.
	clock := setup.ClockFrom(now)
	idle, err = a.act(ctx, now)

	// Tell the rollouts, the status and a waiting command what has come of it.
	if a.state != Starting {
		a.participant.Track(ctx, a.progress(), clock())
		a.trackProbation(clock())
	}
	if err == nil {
		a.stepError = ""
	} else if ctx.Err() == nil {
		a.stepError = err.Error()
	}
	a.reportToCommand()
	return idle, err
}

// followRollouts reads the machine's rollouts if that is due, passes on the news, and lets them advance.
func (a *Agent) followRollouts(ctx context.Context, now time.Time) {
	isRunning := a.state != Starting && !a.state.isGoingDown()
	if !isRunning || !a.participant.Follows() {
		return
	}

	news := a.participant.Refresh(ctx, now)
	if news.HasChanged {
		a.hasTerms = false
	}
	if news.IsRetried && a.state.isOneOf(GivingUp, BackingOff) {
		a.aborted.retryAt = now // the operator does not want to wait for the back-off
	}
	if news.IsUpdateRetried {
		a.updater.NoteRetry()
	}
	a.participant.Step(ctx, a.progress(), now)
}

// act runs the step of the current state, unless something else changes the state first.
func (a *Agent) act(ctx context.Context, now time.Time) (idle time.Duration, err error) {
	if a.state == Starting {
		if err = a.start(ctx, now); err == nil {
			// start has read why the machine last rebooted. Without the file, an agent that is restarted by hand may reboot for the
			// same request again.
			a.journal.RemoveLastReboot()
		}
		return 0, err
	}

	if a.state.isWithoutSlot() {
		if moved, err := a.lookAfterMachine(ctx, now); moved || err != nil {
			return 0, err
		}
	}
	if call := a.Calls.Pending(); call != nil {
		if isAccepted, err := a.answerCall(ctx, call, now); isAccepted || err != nil {
			return 0, err
		}
	}
	return a.stepOfState(ctx, now)
}

// lookAfterMachine does the periodic work of an agent whose machine is in service. moved is true if the state has changed.
func (a *Agent) lookAfterMachine(ctx context.Context, now time.Time) (moved bool, err error) {
	if moved, err := a.reconcile(ctx, now); moved || err != nil {
		return moved, err
	}

	// Check the units of failed restarts, and the machine if others rely on its health.
	a.participant.Recheck(ctx, now)
	isOnTrial := a.updater.IsOnTrial(now)
	a.canary.ForgetUnlessNeeded(isOnTrial)
	if a.Group != nil && a.canary.IsDue(now, isOnTrial) {
		a.watchHealth(ctx, now)
	}

	// Follow up on the last update, and finish the next one if it has nothing to install.
	if a.updater.IsUnverified() { // somebody has released its slot while no agent ran
		if a.state == Queued {
			a.Warn("cannot leave the queue", a.presence.LeaveQueue(ctx))
		}
		return true, a.verifyReturn(ctx, now, nil, "its last update has not proved itself")
	}
	if err := a.updater.ReviewSoak(ctx, now); err != nil {
		return false, err
	}
	a.updater.RetireDaemons(ctx, now)
	a.updater.FinishIfUpToDate(ctx, now)
	return false, nil
}

// stepOfState runs the step of each state after Starting.
func (a *Agent) stepOfState(ctx context.Context, now time.Time) (idle time.Duration, err error) {
	switch a.state {
	case Idle, Closed, Blocked, Queued:
		return a.wait(ctx, now)
	case Holding:
		return a.hold(ctx, now)
	case Rechecking:
		return a.awaitRecheck(now), nil
	case Draining:
		return 0, a.drain(ctx, now)
	case Drained:
		return 0, a.updateOrReboot(ctx, now)
	case Updating, Rebooting:
		return a.runLastCheck(ctx, now)
	case ClearedToUpdate:
		return 0, a.startUpdate(ctx, now)
	case Installing:
		return a.followUpdate(ctx, now)
	case ClearedToReboot:
		return 0, a.reboot(ctx, now)
	case Asked, Gone, ShuttingDown:
		return a.goDown(ctx, now)
	case Verifying, Failed:
		return a.verify(ctx, now)
	case GivingUp:
		if a.attempt.manual != nil {
			return a.giveUpManual(ctx, now)
		}
		return a.giveUp(ctx, now)
	case BackingOff:
		return a.backOff(ctx, now)
	}
	panic(fmt.Sprintf("agent: %s has no step", a.state))
}

// stepTimeout returns how long the step of the current state, with the report of the status
// after it, may take. A watchdog treats a longer step as a hang.
func (a *Agent) stepTimeout() time.Duration {
	const checks, exchanges = 5, 30 // per step, at most: see reconcile, wait and the list of daemons
	d := checks*setup.CheckTimeout + exchanges*setup.StoreTimeout
	if a.participant.Follows() { // [participant.Participant.Step] may need as many checks and exchanges again
		d *= 2
	}
	if a.State().isOneOf(Draining, Updating, Rebooting, Verifying, Failed, GivingUp) { // these may run hooks
		d += handover.Timeout + a.callTimeout()
	}
	return d
}

// callTimeout returns the time limit for all hooks before a reboot, for all hooks after it, or for the call of logind, which may
// use its timeout twice.
func (a *Agent) callTimeout() time.Duration {
	hooks := &a.Settings.Hooks
	const brakes = 3 * setup.StoreTimeout // the brakes are checked before each hook
	programs := time.Duration(max(len(a.Settings.HooksOf("before")), len(a.Settings.HooksOf("after")))) * (hooks.Timeout + brakes)
	return max(programs, 2*a.Settings.Reboot.Timeout) + time.Minute
}

// transition changes the state. why tells operators what the machine waits for in the new state. A change between a state and its
// substates is neither logged nor published.
func (a *Agent) transition(next State, now time.Time, why ...reason.Reason) {
	if !slices.Contains(states[a.state].next, next) {
		panic(fmt.Sprintf("agent: %s cannot become %s", a.state, next))
	}
	was := a.State()
	a.state = next
	if a.State() == was {
		return
	}
	// While the machine is on its way down, its lock-timer@ units leave their scheduled jobs to other machines.
	a.Warn("cannot tell lock-timer@ whether jobs may begin", a.Candidates.PostponeJobs(next.postponesJobs()))

	args := []any{"state", a.State().String(), "was", was.String()}
	if a.slot() != nil {
		args = append(args, "fence", a.slot().Fence())
	}
	if a.requests.Wanted != "" {
		args = append(args, "wanted", a.requests.Wanted)
	}
	if len(why) > 0 {
		args = append(args, "why", reason.List(why).String())
	}
	a.Log.Info(a.State().String(), args...)

	a.Metrics.became(was, a.State(), a.slot() != nil)
	a.since = now
	a.why = why
}

// waits records what keeps the agent in its state, and logs it when it changes.
func (a *Agent) waits(why ...reason.Reason) {
	if !slices.Equal(why, a.why) {
		a.Log.Info("waits", "state", a.State().String(), "why", reason.List(why).String())
	}
	a.why = why
}

// current returns the pipeline, with the request and the settings as they are now.
func (a *Agent) current() *pipeline.Pipeline {
	r := admission.Request{SlotRequest: a.Self, Way: rules.Trigger}
	switch {
	case a.Group == nil:
		r.Way = rules.WithoutSlot
	case a.participant.RequestsUpdate():
		r.Way = rules.RolloutUpdate
	case a.requests.IsForRollout:
		r.Way = rules.RolloutReboot
	}

	r.ForRollout, r.IsRepair = a.requests.IsForRollout, a.updater.IsRepair()
	// WasDrained says that hooks have drained the machine in this boot, perhaps for an earlier attempt, so it may be serving again.
	// IsDrained says that it is certainly out of service, which lets the pipeline skip its check of the limits.
	r.WasDrained = a.journal.Drained == a.BootID && len(a.Settings.HooksOf("before")) > 0
	// UndrainsFirst means that the drain makes the health checks fail, as when the hooks stop a service. The update of a package
	// may have started that service again, so such a machine does not count as certainly drained.
	staysDrained := a.State().isOneOf(Updating, Rebooting) && !a.updater.UndrainsFirst()
	r.IsDrained = r.WasDrained && staysDrained

	if a.Group != nil {
		r.Group = a.Group.Name()
	}
	r.Member, r.BootID, r.TakenBy, r.Claim = a.presence.Member, a.BootID, slots.TakenByAgent, a.journal.Claim
	r.Reason, r.Since = a.requests.Wanted, a.requests.Since.UTC()
	r.Kernel, r.RunningKernel, r.Distribution = a.journal.Upgrade.To.Kernel, a.Running.Kernel, a.Running.Distribution

	a.pipeline.Request, a.pipeline.Admission = r, a.Admission(&a.terms)
	if a.isManual() {
		a.useManualRules(&a.pipeline)
	}
	return &a.pipeline
}

// withChecks returns the pipeline as current does, and also lets it run the health checks to learn whether the machine serves.
func (a *Agent) withChecks(now time.Time) *pipeline.Pipeline {
	p := a.current()
	p.Admission.Examine = func(ctx context.Context) health.Verdict {
		a.watchHealth(ctx, now)
		return a.canary.Verdict()
	}
	return p
}

// runChecks runs the health checks of the settings, and then those of the last update. instances identifies the running instances
// of the checked units: it changes when one of them restarts.
func (a *Agent) runChecks(ctx context.Context, now time.Time) (instances string, failed error) {
	instances, failed = a.CheckHealth(ctx)
	if failed == nil {
		failed = a.updater.CheckServices(ctx, now)
	}
	a.canary.Count(now, failed)
	return instances, failed
}

// watchHealth is runChecks that also records the result for the machines that rely on this one.
func (a *Agent) watchHealth(ctx context.Context, now time.Time) {
	instances, failed := a.runChecks(ctx, now)
	if ctx.Err() == nil {
		a.canary.Record(now, a.updater.IsOnTrial(now), instances, failed)
	}
}

// slot returns the machine's slot, or nil.
func (a *Agent) slot() *slots.Slot { return a.pipeline.Slot() }

// note returns a reason that only people read.
func note(text string) reason.Reason { return reason.New(reason.Other, text) }

// onSlot runs an exchange with the store about the machine's slot: see [setup.Setup.InStore]. Without a slot it does nothing.
func (a *Agent) onSlot(ctx context.Context, exchange func(ctx context.Context) error) error {
	if a.slot() == nil {
		return nil
	}
	return a.InStore(ctx, exchange)
}

// record writes the phase that the machine has reached, and the current boot id, into its slot in the store.
func (a *Agent) record(ctx context.Context, phase slots.Phase, note string) error {
	return a.onSlot(ctx, func(ctx context.Context) error { return a.current().Record(ctx, phase, note) })
}

// runHooks runs the programs of one side, "before" or "after" the reboot.
func (a *Agent) runHooks(ctx context.Context, side string, proceed func() error) error {
	variables := map[string]string{
		"MACHINE_ID": a.Self.ID, "HOSTNAME": a.Self.Hostname, "ZONE": a.Self.Zone, "REASON": a.requests.Wanted, "BOOT_ID": a.BootID,
		"REBOOTED": strconv.FormatBool(a.journal.Drained != a.BootID), // the machine has been down since the programs before ran
		"GROUP":    "", "FENCE": "0",
	}
	if a.slot() != nil {
		variables["GROUP"], variables["FENCE"] = a.Group.Name(), strconv.FormatInt(a.slot().Fence(), 10)
	}
	ctx, cancel := context.WithTimeout(ctx, a.callTimeout())
	defer cancel()
	return a.Machine.Hooks(ctx, side, variables, proceed)
}
