// Package keysv2 keeps the name under which programs for earlier releases know the result of [coordd.Config.OpenRebootLock].
//
// Deprecated: Use package coordd.
package keysv2

import "github.com/coordd/coordd/coordd"

// RebootLock connects the reboot lock of the v2 API to reboot slots.
//
// Deprecated: Use [coordd.RebootLock].
type RebootLock = coordd.RebootLock
