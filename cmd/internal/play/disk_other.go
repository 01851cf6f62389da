//go:build unix && !linux

package play

import "context"

// attachDisk notes that the disk stays as it is: only Linux can slow it down without root permissions.
func (*Playground) attachDisk(_ context.Context, n *node) { n.diskMillis.Store(cannotSlowDisk) }
