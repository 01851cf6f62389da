package participant

import (
	"context"
	"sync/atomic"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/restart"
)

// A restart may wait in a queue for hours, so it runs in a goroutine of its own. This file has all that it shares with the agent.

// Units restarts the units of a machine. It may be used concurrently.
type Units interface {
	restart.Host
	// Prepare completes the configuration of a restart: its groups, its lock directory, the unit's check, and the rules for members of the store.
	Prepare(ctx context.Context, c *restart.Config) error
}

// restartJob is a [restart.Run] beside the agent, which may reboot the machine while that waits. The job decides nothing about the
// rollout: with its slot, it asks the agent.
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

// Restart notes when the checks begin.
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

// isOnCall reports whether a job waits in a long queue.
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

// proceed is [restart.Config.Proceed].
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
