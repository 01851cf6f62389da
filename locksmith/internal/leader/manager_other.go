//go:build !linux

package leader

import (
	"errors"
	"time"
)

// SetWatchdog works only on Linux.
func (Manager) SetWatchdog(uint32, time.Duration) error { return errors.ErrUnsupported }

// KillCgroup works only on Linux.
func (Manager) KillCgroup(string) {}
