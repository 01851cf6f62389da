// Package bootcheck checks that the daemons which ran before a reboot run after it. Otherwise a service without a health check could
// fail to start on one machine after the other. Package daemons has the rules, and this package says when they apply. Unlike an update,
// it starts nothing: it is the boot that must start them.
//
// The check compares the machine with a list of its daemons, which the journal keeps. There are two ways to such a list:
//
//	Record ──► handover ──► Keep ──► drain ──► reboot ──► undrain ──► Check, again and again ──► End
//	Refresh ──► a crash, or a reboot by hand ──► Adopt ──► Check, again and again ──► End
//
// The second way is for a machine in service, with no reboot planned. Its list is marked InService, and is not checked until the agent
// of the next boot adopts it.
//
// A drain that is undone without a reboot is checked too, because its hooks may have stopped a daemon that only a boot starts.
//
// A list belongs to one slot, and stores that slot's fence: the number that identifies its grant. So the list outlasts further reboots,
// and stops counting when the slot ends, even if no agent runs then. That is how an operator's unlock accepts a missing daemon.
// Only a list that has yet to be checked passes to another slot: see [Daemons.Adopt]. A list that has never had a slot lasts
// until [Daemons.End].
package bootcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

const callTimeout = time.Minute // of the calls to systemd in one step

// Daemons is the check of one machine. Only the agent's goroutine may use it.
type Daemons struct {
	*setup.Setup
	Journal *journal.Journal
	Slot    func() *slots.Slot // returns the slot that the machine has now, or nil

	checkedAt                   time.Time // when Check last ran
	hasLostUnit                 bool      // that Check found a unit down
	inServiceSince, refreshedAt time.Time // see Refresh; zero after End
}

// Record lists the daemons of a machine that is about to be drained. It does so before an update too, because the rollout may end
// during the drain, and leave only a reboot. It returns no list if the agent has no systemd to ask, or no state directory.
// After an error the machine must not reboot.
func (d *Daemons) Record(ctx context.Context, now time.Time) (journal.RebootList, error) {
	if d.StateDir == "" || d.isUpdating() {
		return journal.RebootList{}, nil
	}

	// An earlier attempt with this slot may have stopped some daemons already. They stay on the list.
	var earlier daemons.List
	if d.hasList() {
		earlier = d.Journal.RebootList.Daemons
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := d.record(ctx, earlier, time.Time{}, now)
	if systemd.IsInaccessible(err) {
		d.Warn("cannot ask systemd, so only the health checks of the settings follow the reboot", err)
		return journal.RebootList{}, nil
	}
	list.Fence = d.fence()
	return list, err
}

// record lists the daemons that run now, and keeps those of earlier on the list.
//
// It also fills the field Missed with daemons that are down now, but that the next boot must start, such as one that an operator has
// stopped for maintenance. They come from the saved list, for which AfterBoot returns both its daemons and its own Missed. A daemon
// qualifies if it is still enabled, and was last recorded as working at the time since or later. A zero since sets no limit.
func (d *Daemons) record(ctx context.Context, earlier daemons.List, since, now time.Time) (list journal.RebootList, err error) {
	list.BootID = d.BootID
	if list.Daemons, err = d.Journal.DaemonHost().Record(ctx, earlier, now); err != nil {
		return list, err
	}

	// The list of a slot that has ended is ignored: an operator may have accepted that its daemons are down.
	if present := &d.Journal.RebootList; present.InService || d.hasList() {
		list.Missed, err = d.Journal.DaemonHost().Missed(ctx, list.Daemons, present.AfterBoot(), since)
	}
	return list, err
}

// Keep saves the list that Record made at recordedAt, and notes which daemons the handover of the elected services has stopped since.
// It precedes the hooks of the drain. After an error the machine must not reboot.
func (d *Daemons) Keep(ctx context.Context, list journal.RebootList, recordedAt time.Time) (err error) {
	if !list.Exists() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list.Daemons, err = d.Journal.DaemonHost().NoteHandover(ctx, list.Daemons, recordedAt)
	if err != nil {
		return err
	}

	err = d.Journal.SetRebootList(list)
	if errors.Is(err, fs.ErrNotExist) { // unlike a full disk, a missing directory says nothing about the next boot
		d.Warn("there is no state directory, so only the health checks of the settings follow the reboot", err)
		return nil
	}
	return err
}

// Inherit gives the list to the machine's new slot, if it belonged to the slot with lostFence, which a restore of the store has lost.
// A lostFence of 0 stands for a list that has had no slot.
func (d *Daemons) Inherit(lostFence int64) {
	list := &d.Journal.RebootList
	isForReboot := list.Exists() && !list.InService
	if isForReboot && list.Fence == lostFence {
		d.takeOver()
	}
}

// Adopt makes an unchecked list from an earlier boot count in this one. It then belongs to the slot that the machine has now, if any.
func (d *Daemons) Adopt() {
	if d.IsUnchecked() && !d.hasList() {
		d.takeOver()
	}
}

// takeOver makes the saved list belong to the present slot, or to none.
func (d *Daemons) takeOver() {
	list := d.Journal.RebootList
	list.Fence, list.InService = d.fence(), false
	d.Warn("cannot save the list of services that ran before the reboot", d.Journal.SetRebootList(list))
}

// IsUnchecked reports whether there is a list from an earlier boot, and nobody has seen or accepted what the reboot has broken.
// It is for the start of the agent.
func (d *Daemons) IsUnchecked() bool {
	list := &d.Journal.RebootList
	switch {
	case !list.Exists(), list.BootID == d.BootID:
		return false
	case list.Fence == 0: // there was no slot to unlock
		return true
	case list.BootID != d.Journal.BootBefore(d.BootID): // a boot in between has checked it
		return false
	}

	// The list was made for a slot, in the previous boot. If this is the first agent of this boot (IsFirst), nobody has seen the result,
	// even if the slot has ended while the machine was down, as by the policy's release-after. For a later agent, the list is unchecked
	// only while the machine has a slot: if the slot is gone, the machine has passed, or an operator's unlock has accepted the result.
	return d.Journal.IsFirst || d.Slot() != nil
}

// RecoverFromRestore finds out why the slot of the list is gone at the start of the agent. If the store has never heard of it, then
// a restore has lost it, and nobody has accepted a failure.
func (d *Daemons) RecoverFromRestore(ctx context.Context) error {
	fence := d.Journal.RebootList.Fence
	if fence == 0 {
		return nil
	}

	return d.InStore(ctx, func(ctx context.Context) error {
		isKnown, err := d.Group.KnowsGrant(ctx, d.Self.ID, fence)
		if err == nil && !isKnown {
			d.takeOver()
		}
		return err
	})
}

// LacksSlot reports whether the machine must pass the check although it has no slot. An operator then has nothing to unlock.
func (d *Daemons) LacksSlot() bool { return d.Group != nil && d.Slot() == nil && d.isDue() }

// HasLostUnit reports whether the last [Daemons.Check] has found a unit of the list down.
func (d *Daemons) HasLostUnit() bool { return d.hasLostUnit }

// End drops the list. It is for a machine that has passed its checks.
func (d *Daemons) End() {
	d.Journal.RemoveRebootList()
	d.inServiceSince, d.refreshedAt = time.Time{}, time.Time{}
}

// AwaitsUndrain reports whether [Daemons.Check] waits for the undrain. The checks must then run again after it.
func (d *Daemons) AwaitsUndrain() bool { return d.isDue() && d.Journal.HooksMayStopDaemons() }

// Check is the last of a round of health checks. others is the failure of the earlier ones, or nil, and the result is that of the round.
// Check adds a failing daemon to that failure, because the daemon may be why the boot does not complete.
func (d *Daemons) Check(ctx context.Context, now time.Time, others error) error {
	if !d.isDue() || d.AwaitsUndrain() {
		return others
	}

	// If this reboot belongs to an update, the check of that update may have named the failing unit already.
	if _, isNamed := errors.AsType[*health.UnitError](others); isNamed {
		return others
	}

	// Look back beyond the previous check, so that a daemon which crashed and was restarted still counts.
	since := cmp.Or(d.checkedAt, now).Add(-daemons.CrashPeriod(d.Settings.Health.StableFor))
	d.checkedAt = now

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	verdict, err := d.Journal.DaemonHost().AfterPlainReboot().Judge(ctx, d.Journal.RebootList.Daemons, since, now)
	if err != nil {
		return cmp.Or(others, err)
	}

	failure := d.Journal.DaemonHost().Failure(ctx, verdict, func(name string) string { return d.explain(verdict, name) })
	d.hasLostUnit = failure != nil
	switch pending := verdict.Pending(); {
	case failure != nil && others != nil:
		return fmt.Errorf("%w; %w", others, failure)
	case failure != nil || others != nil:
		return cmp.Or(failure, others)
	case len(pending) > 0: // a daemon has only just started, and may still crash
		return fmt.Errorf("%s has yet to keep running after %s (journalctl -u %s)%s",
			pending[0], d.event(), input.ShellWord(pending[0]), d.Machine.AwaitedJobs(ctx))
	}

	if len(verdict.Left) > 0 {
		d.Warn("units that were active stay down because they are removed, masked or not enabled", errors.New(strings.Join(verdict.Left, ", ")))
	}
	return nil
}

// explain says what is wrong with a failing daemon, and what an operator can do.
func (d *Daemons) explain(verdict daemons.Verdict, name string) string {
	problem := "has failed since " + d.event() + ", or has not started"
	switch {
	case slices.Contains(verdict.Crashing, name):
		problem = "has crashed since " + d.event()
	case slices.Contains(verdict.Disabled, name):
		problem = "was disabled during " + d.event()
	}

	advice := "to ignore it, add it to health.ignore_units"
	if slot := d.Slot(); slot != nil {
		advice += "; to continue without it once, run: " + slots.UnlockCommand(slot.Record.Group, d.Self.Name())
	}
	return fmt.Sprintf("%s %s (journalctl -u %s); %s", name, problem, input.ShellWord(name), advice)
}

// event names what has happened to the machine since the list was recorded.
func (d *Daemons) event() string {
	if d.Journal.RebootList.BootID == d.BootID {
		return "the drain"
	}
	return "the reboot"
}

// isDue reports whether the machine must pass the check.
func (d *Daemons) isDue() bool { return d.hasList() && !d.isUpdating() }

// hasList reports whether there is a list that counts in this boot, and whose slot has not ended.
func (d *Daemons) hasList() bool {
	list := &d.Journal.RebootList
	if !list.Exists() || list.InService {
		return false
	}
	return d.Group == nil || list.Fence == d.fence()
}

// isUpdating reports whether an update has begun and not passed its checks. Then only the list of the update counts, because
// only that one knows what the packages have changed, and what a retry has accepted.
func (d *Daemons) isUpdating() bool { return d.Journal.Update.Phase() != journal.NoUpdate }

// fence returns the fence of the present slot, or 0.
func (d *Daemons) fence() int64 {
	if slot := d.Slot(); slot != nil {
		return slot.Fence()
	}
	return 0
}
