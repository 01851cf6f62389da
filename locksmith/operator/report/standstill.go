package report

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// Only the report of a running update can tell that it is stuck, and why. In the morning, the machine that was in the way may be back.
// So the monitor of the fleet reads that report now and then, and stores what it says: see [rollout.Standstill]. expired.go uses that.

const (
	// Two looks are minLook apart, and further in a large fleet, whose reports are expensive.
	minLook, lookPerMachine = 30 * time.Second, 30 * time.Millisecond

	maxCauses = 3
	maxCause  = 500 // bytes
)

// observer records the standstills of the updates of all groups.
type observer struct {
	reader *Reader
	log    *slog.Logger
	next   time.Time // of the next look
}

// MonitorDuties returns what one monitor does for rollouts.
func (rd *Reader) MonitorDuties(log *slog.Logger) slots.RolloutDuties {
	o := &observer{reader: rd, log: log}
	return slots.RolloutDuties{Withdrawal: rd.store.Withdrawal, Observe: o.observe}
}

// observe looks at the running updates, if that is due.
func (o *observer) observe(ctx context.Context, fleet *slots.Snapshot, now time.Time) {
	if now.Before(o.next) {
		return
	}
	machines := 0
	for _, g := range fleet.Groups {
		machines += len(g.Machines)
	}
	o.next = now.Add(max(minLook, time.Duration(machines)*lookPerMachine))

	rollouts, err := o.reader.store.List(ctx, "")
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) { // a fleet that uses no rollouts need not give that permission
		return
	}
	for _, r := range rollouts {
		isRunning := r.IsActive(now) && !r.IsScheduled(now)
		if r.Update && isRunning {
			err = errors.Join(err, o.record(ctx, r, fleet, now))
		}
	}
	if err != nil && !errors.Is(err, context.Canceled) {
		o.log.Warn("cannot record why an update does not advance", "error", err)
	}
}

// record stores why an update is stuck, or has not finished its first machine.
func (o *observer) record(ctx context.Context, r *rollout.Rollout, fleet *slots.Snapshot, now time.Time) error {
	v, err := o.reader.store.Read(ctx, r, fleet)
	if err != nil {
		return err
	}
	report := Of(v, fleet, 0, now)

	// A window that has closed for the night needs no operator. The machines have only run out of time.
	causes := slices.DeleteFunc(slices.Clone(report.Problems), func(p Problem) bool { return p.Reasons.Has(reason.NoWindow) })
	hasStopped := report.State == Stuck || report.State == Failed
	next := rollout.Standstill{IsStuck: hasStopped && len(causes) > 0, Done: report.Counts.Done}

	earlier, isCurrent := report.standstill(v)
	switch {
	case next.IsStuck:
		next.Why = summarize(causes)
	case isCurrent && earlier.IsStuck: // no machine has finished since, so that still explains more than the present wait
		return nil
	case next.Done == 0:
		next.Why = summarize(append(causes, report.waits()...))
	}

	if next.Why == "" || next == v.Standstill {
		return nil
	}
	return o.reader.store.PutStandstill(ctx, r, next)
}

// standstill returns the recorded standstill of a rollout, and whether it has lasted.
func (r *Report) standstill(v *rollout.View) (_ rollout.Standstill, isCurrent bool) {
	return v.Standstill, v.Standstill.Why != "" && v.Standstill.Done >= r.Counts.Done
}

// waits returns why the machines of the first stage wait, in the form of problems. It leaves out those that have a problem.
func (r *Report) waits() (all []Problem) {
	for i := range r.Targets {
		m := &r.Targets[i]
		if m.Stage == r.Targets[0].Stage && !m.hasProblem() {
			all = append(all, Problem{ID: m.ID, Hostname: m.Hostname, Why: cmp.Or(m.Preparation.Error, m.Why)})
		}
	}
	return all
}

// summarize returns one text for the first few causes of some problems, each after the names of its machines.
func summarize(problems []Problem) string {
	var causes []string
	names := map[string][]string{} // by cause
	for _, p := range problems {
		if _, isKnown := names[p.Why]; !isKnown && p.Why != "" {
			causes = append(causes, p.Why)
		}
		names[p.Why] = append(names[p.Why], p.Name())
	}

	for i, why := range causes {
		if who := line.Few(names[why], ", ", maxNames); strings.Trim(who, ", ") != "" {
			why = who + ": " + why
		}
		causes[i] = line.Of(why, maxCause)
	}
	return line.Few(causes, "; ", maxCauses)
}
