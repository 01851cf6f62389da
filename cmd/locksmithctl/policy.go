package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// policyFlags adds a flag for each setting of a policy. apply changes a policy by the flags that were given, if any.
func policyFlags(f *pflag.FlagSet) (apply func(*slots.Policy) (given bool)) {
	maxDown := f.Int("max", slots.DefaultMax, "maximum number of machines down at once; 0 stops all reboots")
	perZone := f.Int("per-zone", 0, "maximum number of machines down at once in one zone; 0: no limit")
	zones := f.Int("zones", 0, "maximum number of zones with machines down at once; 0: no limit")
	deadHolder := f.String("dead-holder", string(slots.Hold), "what happens to the slot of a machine that does not return: hold, release-after, or release-if-absent, which frees only slots of agents")
	deadAfter := f.Duration("dead-after", 0, "when release-after and release-if-absent release the slot, counted from the machine's last change of phase")
	breaker := f.Int("breaker", slots.DefaultBreaker, "failed returns in a row after which the group pauses; 0: never")
	soak := f.Duration("soak", 0, "time between the last return of a stage and the start of the next stage")
	countMissing := f.Bool("count-missing", true, "missing and unhealthy machines count as down; =false: they do not")
	rolloutsOnly := f.Bool("rollouts-only", false, "machines that need a reboot say so, and wait for a rollout; =false: they reboot by themselves")
	var forgetAfter time.Duration
	f.Func("forget-after", "`duration` after which a missing machine leaves the list, such as 30d; 0: never", func(text string) (err error) {
		forgetAfter, err = input.Signed(text, func(length string) (time.Duration, error) {
			return input.RetentionUpTo(length, slots.MaxDuration)
		})
		return err
	})
	return func(p *slots.Policy) (given bool) {
		with := func(flag string, change func()) {
			if f.Changed(flag) {
				change()
				given = true
			}
		}
		with("dead-holder", func() {
			p.DeadHolder = slots.DeadHolder(*deadHolder)
			if p.DeadHolder == slots.Hold {
				p.DeadAfterSeconds = 0
			}
		})
		with("max", func() { p.Max = maxDown })
		with("per-zone", func() { p.PerZone = *perZone })
		with("zones", func() { p.Zones = *zones })
		with("dead-after", func() { p.DeadAfterSeconds = seconds(*deadAfter) })
		with("breaker", func() { p.Breaker = breaker })
		with("soak", func() { p.SoakSeconds = seconds(*soak) })
		with("count-missing", func() { p.SetCountsMissing(*countMissing) })
		with("rollouts-only", func() { p.RolloutsOnly = *rolloutsOnly })
		with("forget-after", func() { p.ForgetAfterSeconds = seconds(forgetAfter) })
		return given
	}
}

// seconds rounds up, so that a short time does not become 0.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

func policyCommand(f *pflag.FlagSet) command {
	apply, applySchedule := policyFlags(f), scheduleFlags(f)
	var cluster bool
	f.BoolVar(&cluster, "cluster", false, "limits of all groups together")
	change := func(p *slots.Policy, schedule *slots.Schedule) (given bool) {
		setsLimits, setsSchedule := apply(p), applySchedule(schedule)
		return setsLimits || setsSchedule
	}
	return command{
		Use:   "policy",
		Short: "Show or change the limits and windows of the group",
		Long: `policy shows the limits of the group. Flags change them; other limits stay as they are. --cluster
is for all groups together and has only --max, --per-zone and --zones.

The limits count the machines that reboot, restart a unit or have failed and, unless --count-missing=false,
those whose health checks fail or whose agent does not respond. --forget-after removes missing
machines from the list, but never one that holds a slot, has failed, or is a canary that others wait for.

--dead-holder decides about the slot of a machine that does not return:
  hold               keeps it, so a bad update stops at the first machine
  release-after      releases it after --dead-after
  release-if-absent  releases it after --dead-after if the agent does not respond
The last two compare the clocks of machines. A machine that updates, one that is back but not healthy,
and a slot that an operator took are never released this way. A machine whose agent does not respond
still counts as down without its slot, until it returns or is forgotten.

With --rollouts-only, machines reboot on your word. 'locksmithctl plan' shows which need a reboot, why
and since when, and 'locksmithctl rollout start --needed' reboots them.

--window and --blackout replace the whole list; none empties it. Any other list of blackouts is refused
if it drops or shortens one that has not ended. A reboot needs both the group's window
and the machine's own. They and --pause-between also bind restarts and FleetLock clients, but not 'lock'
and 'reboot'. The days are as in locksmithd's settings, and the time zone is required:
  --window '23:30 1h UTC' --window 'Mon..Fri 02:00 3h Europe/Berlin' --window 'first sat 02:00 6h UTC'
  --blackout '2026-12-20..2027-01-02 Europe/Berlin holidays'    until 2 January, 00:00
  --blackout '2027-03-05 18:00..2027-03-08 06:00 UTC'`,
		Example: `  locksmithctl policy
  locksmithctl policy --max 3 --per-zone 1 --breaker 2
  locksmithctl policy --dead-holder release-if-absent --dead-after 2h
  locksmithctl policy --forget-after 30d
  locksmithctl policy --window 'Sat,Sun 02:00 3h Europe/Berlin' --pause-between 10m
  locksmithctl policy --rollouts-only
  locksmithctl policy --cluster --zones 1`,
		Doing: "setting the policy",
		Group: namesGroup,
		Needs: needsOperatorIf(func() bool { return change(&slots.Policy{}, &slots.Schedule{}) }),
		Args:  cobra.NoArgs,
		Ask: func(r request) (result, error) {
			if !cluster { // it has no schedule
				r.sayPeriods(applySchedule)
			}
			p, err := r.actions().ChangePolicy(r.Ctx, cluster, change)
			if dropped, ok := errors.AsType[*operator.DroppedBlackoutsError](err); ok {
				return result{}, r.adviseOnBlackouts(dropped)
			}
			if err != nil {
				return result{}, err
			}

			r.remark(p.Remarks)
			return result{JSON: p, Text: func(w io.Writer) { render.Policy(w, &p.Policy, &p.Schedule, cluster) }}, nil
		},
	}
}

var setMaxCommand = command{
	Use:   "set-max N",
	Short: "Set how many machines may hold a slot at the same time",
	Long: fmt.Sprintf(`set-max sets how many machines may hold a slot at the same time, 0 to %d. 0 stops all
reboots, as a pause does. Above 0, machines that already hold a slot keep it.`, slots.MaxSlots),
	Example: `  locksmithctl set-max 2
  locksmithctl --group web set-max 0`,
	Doing: "setting maximum value",
	Group: keepsDefault,
	Needs: needsOperator,
	Args:  cobra.MaximumNArgs(1),
	Ask: func(r request) (result, error) {
		if len(r.Args) == 0 {
			return result{}, &failure{text: "New maximum value must be set."}
		}
		count, err := input.Count(r.Args[0])
		if err != nil || count > slots.MaxSlots {
			return result{}, &failure{text: "Invalid maximum value: " + r.Args[0]}
		}

		n := int(count)
		old, err := r.group.SetMax(r.Ctx, n)
		if err != nil {
			return result{}, err
		}
		return say(map[string]int{"old_max": old, "max": n}, "Old-Max: %d\nMax: %d\n", old, n), nil
	},
}
