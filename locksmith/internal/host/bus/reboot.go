package bus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/godbus/dbus/v5"
)

// Flags of RebootWithFlags, as in systemd's sd-bus interface of logind.
const (
	checkInhibitors = 1 << 0 // block inhibitors of other users also apply to root
	softReboot      = 1 << 2 // since systemd 254
)

// RebootTimeout is how long logind may take to announce a reboot, or to cancel it. A
// delay inhibitor can delay it for InhibitDelayMaxSec, by default five seconds.
const RebootTimeout = 30 * time.Second

var (
	// ErrUncertain says that the machine may go down or stay up: the connection or the
	// time ended after the request, or another shutdown is in progress.
	ErrUncertain = errors.New("the machine may or may not shut down")
	// ErrCancelled says that logind announced the reboot and then cancelled it.
	ErrCancelled = errors.New("logind cancelled the reboot")
	// ErrNotAnnounced says that logind accepted the reboot, but did not start it.
	ErrNotAnnounced = errors.New("logind accepted the reboot, but did not start it")
	// ErrNotSupported says that logind is too old for a soft reboot.
	ErrNotSupported = errors.New("a soft reboot needs systemd 254 or later")
)

// Reboot requests a reboot, without a password prompt. A soft reboot restarts only user
// space. Reboot returns nil when the machine goes down: logind has prepared for the
// shutdown within timeout, and has not cancelled it within the same time again. It may also
// never return. Before systemd 257 logind only respects the block inhibitors of other
// users: call Inhibitors first.
//
// If ErrUncertain is among the errors, the machine may still go down, and must keep its
// slot. After any other error it stays up: a dbus.Error of logind, ErrNotAnnounced,
// ErrCancelled or ErrNotSupported.
func (Logind) Reboot(ctx context.Context, timeout time.Duration, soft bool) (err error) {
	s := shutdown{logind, timeout}
	if s.conn, err = Connect(ctx); err == nil {
		defer s.conn.Close()
		if err = s.request(ctx, soft); err == nil {
			err = s.follow(ctx)
		}
	}
	if err != nil {
		return fmt.Errorf("logind: reboot: %w", err)
	}
	return nil
}

// shutdown is logind over one connection, whose end tells that the machine goes down.
type shutdown struct {
	Object
	timeout time.Duration
}

// operationInProgress is logind's answer while another shutdown, or a suspension, is in
// progress.
const operationInProgress = "org.freedesktop.login1.OperationInProgress"

// request requests the reboot and reads the answer. If logind prepares for the shutdown,
// that is an answer too.
func (s *shutdown) request(ctx context.Context, soft bool) error {
	asking, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	flags := uint64(checkInhibitors)
	if soft {
		flags |= softReboot
	}
	err := s.Call(asking, "RebootWithFlags", []any{flags})
	if soft && IsRefused(err, InvalidArgs, UnknownMethod) { // a logind that does not know the flag
		return fmt.Errorf("%w: %w", ErrNotSupported, err)
	}
	if IsRefused(err, UnknownMethod) { // an older logind
		err = s.Call(asking, "Reboot", []any{false})
	}
	_, refused := errors.AsType[dbus.Error](err)
	if err == nil || refused && !IsRefused(err, NoReply, operationInProgress) {
		return err
	}
	if isPreparing, _ := s.isPreparing(ctx); isPreparing && !IsRefused(err, operationInProgress) {
		return nil
	}
	return uncertain(ctx, err)
}

// uncertain returns ErrUncertain with the cause of a failed call. ctx is that of the connection: its end can close the
// socket before it reaches the context of the call.
func uncertain(ctx context.Context, err error) error {
	return fmt.Errorf("%w: %w", ErrUncertain, causeOf(ctx, err))
}

func (s *shutdown) isPreparing(ctx context.Context) (preparing bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = s.Property(ctx, "PreparingForShutdown", &preparing)
	return preparing, err
}

const (
	callTimeout  = 10 * time.Second
	pollInterval = time.Second // between two checks of a shutdown
)

// follow waits until logind prepares for the shutdown, and then for a cancellation. It reads
// a property, because since systemd 257 there is no signal for "shutdown -c". If the
// connection or ctx ends while logind prepares, that is part of the shutdown.
func (s *shutdown) follow(ctx context.Context) error {
	until := time.Now().Add(s.timeout)
	for wasPreparing := false; ; {
		isPreparing, err := s.isPreparing(ctx)
		isOver := !time.Now().Before(until)
		switch {
		case err != nil && !wasPreparing:
			return uncertain(ctx, err)
		case err == nil && wasPreparing && !isPreparing:
			return ErrCancelled
		case isPreparing && !wasPreparing:
			wasPreparing, until = true, time.Now().Add(s.timeout)
		case isOver && !wasPreparing:
			return ErrNotAnnounced
		case isOver, ctx.Err() != nil, s.conn.Context().Err() != nil:
			return nil
		}
		select {
		case <-time.After(min(pollInterval, time.Until(until))):
		case <-s.conn.Context().Done(): // also when ctx ends
		}
	}
}
