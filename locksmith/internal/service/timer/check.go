package timer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// refuse tells the store that the job is unfit, because its gate stays shut. It returns why, with the consequence.
func (j *Job) refuse(ctx context.Context, why error) error {
	j.recordRefusal(ctx)
	return fmt.Errorf("%w. The job does not run on this machine until you correct that, or disable %s@%s", why, unit.TimerTemplate, j.Short())
}

// recordRefusal makes coordctl status report the error with which this process is about to end.
func (j *Job) recordRefusal(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*unit.StoreTimeout)
	defer cancel()
	err := j.throughOutages(ctx, func(_ *clientv3.Client, session *recipes.Session) error {
		return admin.RefuseJob(ctx, session, j.Name)
	})
	if err != nil {
		j.report("Warning: 'coordctl status' cannot show the following error: " + j.Explain(err))
	}
}

// checkAccess fails if the store refuses this machine. Only an error before the Job is ready reaches the person who enables it.
func (j *Job) checkAccess(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	err := j.InSession(ctx, func(client *clientv3.Client, _ *recipes.Session) error {
		_, err := recipes.ReadJob(ctx, client, j.Name)
		return err
	})
	if err == nil || errors.Is(err, recipes.ErrNoJob) || ctx.Err() != nil || recipes.IsOutage(err) || coordv1.LacksSpace(err) {
		return nil
	}
	return errors.New(j.Explain(err))
}

// warn reports what will probably not work as the operator expects.
func (j *Job) warn(ctx context.Context, s *systemd.Unit, t timers) {
	if names := j.pulledInOneshots(ctx, s); len(names) > 0 {
		j.report(fmt.Sprintf("Warning: %s pulls in %s, which each machine runs without the lock, even if it skips the job. "+
			"To run such a step once, make it an ExecStartPre= or ExecStartPost= of %[1]s", j.Unit.Name, strings.Join(names, ", ")))
	}
	if t.times == nil {
		return
	}
	if warning := t.times.Warning(time.Now()); warning != "" {
		j.report("Warning: OnCalendar=: " + warning)
	}
}

// pulledInOneshots returns the services that run to their end with each start of s, also indirectly. They get no gate, because
// others may need them. The search ends at units that stay active, such as a database or the targets of the boot.
func (j *Job) pulledInOneshots(ctx context.Context, s *systemd.Unit) (names []string) {
	seen := map[string]bool{s.ID: true, "sysinit.target": true, j.self(): true, j.WaitUnit(): true}
	for queue := slices.Concat(s.Wants, s.Requires); len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if seen[name] || (!unitname.HasServiceType(name) && !unitname.IsTarget(name)) {
			continue
		}
		seen[name] = true
		c, err := j.ReadOf(ctx, name)
		if err != nil { // the next start looks again
			continue
		}
		isStep := c.OneShot && !c.RemainsAfterExit
		if isStep {
			names = append(names, name)
		}
		if isStep || (unitname.IsTarget(name) && !c.StartsAtBoot()) {
			queue = slices.Concat(queue, c.Wants, c.Requires)
		}
	}
	slices.Sort(names)
	return names
}
