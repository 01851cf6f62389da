//go:build unix && !linux

package supervisor

import (
	"syscall"
	"time"
)

var processStart = time.Now()

// now reads a monotonic clock. The supervisor shares it, because it is a goroutine here.
func now() time.Duration { return time.Since(processStart) }

func becomeSubreaper() (ok bool) { return false }

func dieWithParent(*syscall.SysProcAttr) {}

func hasChildren() bool { return false }

func hasChildIn(int) bool { return false }
