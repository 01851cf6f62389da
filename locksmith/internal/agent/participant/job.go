package participant

import (
	"context"
	"sync/atomic"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/restart"
)

// A restart may wait in a queue for hours, so it runs in a goroutine of its own, as a job. This file has everything that the job
// shares with the agent's goroutine. restart.go starts the job and answers it.

// Units restarts the units of a machine. It may be used concurrently.
type Units interface {
	restart.Host
	// Prepare completes the configuration of a restart: its groups, its lock directory, the unit's check, and the rules for members of the store.
	Prepare(ctx context.Context, c *restart.Config) error
}

// restartJob is a call of [restart.Run] that runs beside the agent, so the agent may reboot the machine while the job waits. The
// job decides nothing about the rollout: once it has its slot, it asks the agent for permission.
type restartJob struct {
	Units
	task   *task // owned by the agent
	cancel func()
	wakeUp func()

	asks        chan question
	done        chan error                  // gets the result
	waits       atomic.Pointer[reason.List] // what it waits for
	isRestarted atomic.Bool                 // systemd has restarted the unit

	isCleanUp bool // it only releases what an earlier job has left
	isAllowed bool // the agent has allowed the restart; owned by the agent
}

// Restart restarts the unit, and tells the agent that the health checks begin.
func (j *restartJob) Restart(ctx context.Context, unit string) error {
	err := j.Units.Restart(ctx, unit)
	j.isRestarted.Store(err == nil)
	j.wakeUp()
	return err
}

// onWait is [restart.Config.OnWait].
func (j *restartJob) onWait(why reason.List) {
	j.waits.Store(&why)
	j.wakeUp()
}

// isOnCall reports whether a job waits far back in a long queue, so that its turn is not near.
func (p *Participant) isOnCall() bool {
	if p.job == nil {
		return false
	}
	why := p.job.waits.Load()
	return why != nil && why.Has(reason.LongQueue)
}

// question asks the agent for the permission to restart.
type question struct {
	confirm func(context.Context) reason.List // the job's own last check
	answer  chan error
}

// proceed is [restart.Config.Proceed]. It runs in the job's goroutine, and blocks until the agent's next step has answered.
func (j *restartJob) proceed(ctx context.Context, confirm func(context.Context) reason.List) error {
	q := question{confirm, make(chan error, 1)}
	j.waits.Store(nil)
	j.asks <- q
	j.wakeUp()
	select {
	case err := <-q.answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
