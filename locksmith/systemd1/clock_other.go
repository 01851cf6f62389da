//go:build !linux

package systemd1

import "time"

// monotonic has no use where systemd does not run.
func monotonic() time.Duration { return 0 }
