package update

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

const (
	pollInterval = 500 * time.Millisecond
	callTimeout  = time.Minute
)

// Run starts the unit, and blocks shutdowns until it has ended. It stores the result, and returns a failure as an error. It does not
// end with ctx: systemd stops the caller before the unit, so a shutdown that ignores the inhibitor still waits for the update.
func (u Unit) Run(ctx context.Context, log io.Writer) error {
	ctx = context.WithoutCancel(ctx)
	short, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if lock, err := (bus.Logind{}).Inhibit(short, "locksmithd", u.Name+" is updating the machine"); err == nil {
		defer lock.Close()
	} else { // not every machine has logind
		fmt.Fprintln(log, "cannot block shutdowns meanwhile:", err)
	}
	var r Result
	failure := u.run(ctx, log)
	if failure != nil {
		r.Failure = failure.Error()
	}
	text, _ := json.Marshal(r) // a string can always be encoded
	return errors.Join(failure, os.WriteFile(u.resultFile(), text, 0o600))
}

func (u Unit) run(ctx context.Context, log io.Writer) error {
	// A timer may have started it. A service of another type may never end.
	before := u.await(ctx, log, func(s *systemd.Unit) bool { return !isBusy(s) || !s.OneShot })
	if err := checkFit(u.Name, &before); err != nil {
		return err
	}
	if !before.IsDown() { // with RemainAfterExit=yes, a start would do nothing
		if err := u.call(ctx, u.Systemd.Stop); err != nil {
			return err
		}
		u.awaitRest(ctx, log)
	}
	startErr := u.call(ctx, u.Systemd.Start)
	switch after := u.awaitRest(ctx, log); {
	case after.Invocation == before.Invocation && startErr != nil:
		return fmt.Errorf("systemd did not start %s: %w", u.Name, startErr)
	case after.Invocation == before.Invocation:
		return fmt.Errorf("systemd did not start %s: one of its conditions or dependencies has failed", u.Name)
	case !after.Result.IsSuccess():
		return fmt.Errorf("%s has ended with the result %s and the status %d", u.Name, after.Result, after.ExitStatus)
	}

	// A package that has disabled its service need not have reloaded systemd. The service would look enabled until the next boot.
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := u.Systemd.Reload(ctx); err != nil {
		return fmt.Errorf("%s has succeeded, but systemctl daemon-reload fails after it: %w", u.Name, err)
	}
	return nil
}

func (u Unit) call(ctx context.Context, method func(context.Context, string) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return method(ctx, u.Name)
}

// awaitRest waits until the unit does not run, and returns its state.
func (u Unit) awaitRest(ctx context.Context, log io.Writer) systemd.Unit {
	return u.await(ctx, log, func(s *systemd.Unit) bool { return !isBusy(s) })
}

// await waits for a state of the unit, and returns it. An error says nothing: the update may be replacing systemd.
func (u Unit) await(ctx context.Context, log io.Writer, isReached func(*systemd.Unit) bool) systemd.Unit {
	for wasFailing := false; ; time.Sleep(pollInterval) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		s, err := u.Systemd.Unit(ctx, u.Name)
		cancel()
		if err == nil && isReached(&s) {
			return s
		}
		if err != nil && !wasFailing {
			fmt.Fprintln(log, "systemd does not answer; still trying:", err)
		}
		wasFailing = err != nil
	}
}
