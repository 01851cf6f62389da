package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/recipes/retry"
)

// notify sends the state to systemd, if systemd started this process.
func notify(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("cannot notify systemd", "state", state, "error", err)
	}
}

// fullDiskLifetime is the least time between the start and the exit of a service whose disk is full. It keeps the restarts
// below the start limit of coordd.service, so that the member returns however late the disk gets space.
const fullDiskLifetime = 30 * time.Second

// exitsLate reports whether fullDiskLifetime applies after a failure.
func exitsLate(failure error) bool {
	return datatool.IsDiskFull(failure) && os.Getenv("NOTIFY_SOCKET") != ""
}

// delayExit waits for the end of fullDiskLifetime, if that applies, or of ctx.
func delayExit(ctx context.Context, failure error, started time.Time, log *slog.Logger) {
	if !exitsLate(failure) {
		return
	}
	notify(log, "STATUS="+strings.ReplaceAll(failure.Error(), "\n", "; "))
	if left := fullDiskLifetime - time.Since(started); left > 0 {
		log.Error("the disk is full; waiting before the next start", "error", failure, "wait", left.Round(time.Second))
		retry.Sleep(ctx, left)
	}
}

// inheritedSockets returns the sockets from systemd's socket activation, with the names from FileDescriptorName=.
func inheritedSockets() ([]coordd.Socket, error) {
	var sockets []coordd.Socket
	for _, file := range activation.Files(true) {
		l, err := net.FileListener(file) // FileListener duplicates the descriptor
		_ = file.Close()                 // only the duplicate is used
		if err != nil {
			return nil, fmt.Errorf("socket %s from systemd: %w; use ListenStream= in the socket unit", file.Name(), err)
		}
		sockets = append(sockets, coordd.Socket{Name: file.Name(), Listener: l})
	}
	return sockets, nil
}

// watchdog notifies systemd's watchdog until ctx ends, three times within WatchdogSec=. It
// stops while replication or the disk makes no progress, so that systemd restarts the member.
func watchdog(ctx context.Context, alive func(context.Context) error, log *slog.Logger) {
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("cannot use the systemd watchdog", "error", err)
	}
	if timeout == 0 {
		return
	}
	for tick := time.Tick(max(timeout/3, time.Millisecond)); ; {
		probe, cancel := context.WithTimeout(ctx, timeout/2)
		err := alive(probe)
		cancel()
		if err == nil {
			notify(log, daemon.SdNotifyWatchdog)
		} else if ctx.Err() == nil {
			log.Error("this member makes no progress; not notifying the systemd watchdog", "error", err)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}
