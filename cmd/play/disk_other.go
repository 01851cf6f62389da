//go:build unix && !linux

package play

import "errors"

// attachDisk fails: only Linux can slow down a member's disk without root permissions.
func (*Playground) attachDisk(*node) error { return errors.ErrUnsupported }
