package recipes

import (
	"time"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// The defaults of the option Prefix, below which a recipe has its keys.
const (
	DefaultLockPrefix          = reserved.Locks
	DefaultSemaphorePrefix     = reserved.Semaphores
	DefaultElectionPrefix      = reserved.Elections
	DefaultQueuePrefix         = reserved.Queues
	DefaultBarrierPrefix       = reserved.Barriers
	DefaultDoubleBarrierPrefix = reserved.DoubleBarriers
	DefaultLatchPrefix         = reserved.Latches
)

// The limits of arguments and options.
const (
	MaxNameBytes   = keys.MaxNameBytes // 1,024
	MaxPrefixBytes = 256
	MaxReasonBytes = 1024
	MaxValueBytes  = 1 << 20 // of a leader's value and a queue's item; by default a store accepts requests of 1.5 MiB

	MaxLimit      = keys.MaxLimit // of a semaphore: 1 << 30
	MaxLatchCount = keys.MaxCount // 10,000
	MaxParties    = 100           // of a double barrier: one transaction compares them all, and etcd allows 128 operations
	MaxRetryDelay = 30 * 24 * time.Hour
)
