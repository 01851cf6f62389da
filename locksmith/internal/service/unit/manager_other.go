//go:build !linux

package unit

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

// KillProcess works only on Linux.
func (Manager) KillProcess(uint32) error { return errors.ErrUnsupported }

// IsDescendant works only on Linux.
func (Manager) IsDescendant(uint32, uint32) bool { return false }

// CgroupsOfChildren works only on Linux.
func (Manager) CgroupsOfChildren(uint32) []string { return nil }
