package unit

import (
	"context"
	"fmt"
)

func (u *Unit) guard() string { return "lock-guard@" + u.Short() + ".service" }

// startGuard returns the main process of a new guard. The fence of an earlier one is over by then.
func (u *Unit) startGuard(ctx context.Context) (pid uint32, err error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if err = u.StopGuard(ctx); err == nil {
		err = u.Systemd.Start(ctx, u.guard())
	}
	if err != nil {
		return 0, fmt.Errorf("start %s: %w", u.guard(), err)
	}
	Poll(ctx, func() bool {
		s, err := u.ReadOf(ctx, u.guard())
		pid = s.MainPID
		return err == nil && !s.HasJob
	})
	if pid == 0 {
		return 0, fmt.Errorf("%s has not started", u.guard())
	}
	return pid, nil
}

// StopGuard waits until the guard has ended. If it ran, it fences the unit meanwhile.
func (u *Unit) StopGuard(ctx context.Context) error {
	isStopping := false
	if !Poll(ctx, func() bool {
		if s, err := u.ReadOf(ctx, u.guard()); err != nil || s.IsDown() {
			return err == nil && (!s.HasFailed() || u.Systemd.ResetFailed(ctx, u.guard()) == nil)
		}
		isStopping = isStopping || u.Systemd.Stop(ctx, u.guard()) == nil
		return false
	}) {
		return fmt.Errorf("%s does not stop: %w", u.guard(), ctx.Err())
	}
	return nil
}
