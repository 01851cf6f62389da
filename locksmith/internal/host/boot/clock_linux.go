package boot

import (
	"time"

	"golang.org/x/sys/unix"
)

// monotonic reads the clock of systemd's timestamps.
func monotonic() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // every Linux has this clock
	return time.Duration(now.Nano())
}
