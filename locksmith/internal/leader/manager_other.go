//go:build !linux

package leader

import (
	"errors"
	"time"
)

// SetWatchdog works only on Linux.
func (Manager) SetWatchdog(uint32, time.Duration) error { return errors.ErrUnsupported }

// Uptime works only on Linux.
func (Manager) Uptime() time.Duration { return 0 }

// KillCgroup works only on Linux.
func (Manager) KillCgroup(string) {}
