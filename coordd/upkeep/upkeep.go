// Package upkeep keeps the names under which programs for earlier releases know the types of [coordd.Config.RebootSlots].
//
// Deprecated: Use package coordd.
package upkeep

import "github.com/coordd/coordd/coordd"

// RebootSlots tells the leader which machines hold a reboot slot.
//
// Deprecated: Use [coordd.RebootSlots].
type RebootSlots = coordd.RebootSlots

// RebootHolder is a machine that holds a reboot slot.
//
// Deprecated: Use [coordd.RebootHolder].
type RebootHolder = coordd.RebootHolder
