package admin

import "github.com/coordd/coordd/recipes"

// The kinds of recipes, with their default prefixes.
var (
	Locks      = recipes.Kind{Name: "lock", Prefix: recipes.DefaultLockPrefix}
	Semaphores = recipes.Kind{Name: "semaphore", Prefix: recipes.DefaultSemaphorePrefix}
	Elections  = recipes.Kind{Name: "election", Prefix: recipes.DefaultElectionPrefix}
	Queues     = recipes.Kind{Name: "queue", Prefix: recipes.DefaultQueuePrefix}

	Barriers       = recipes.Kind{Name: "barrier", Prefix: recipes.DefaultBarrierPrefix}
	DoubleBarriers = recipes.Kind{Name: "double-barrier", Prefix: recipes.DefaultDoubleBarrierPrefix}
	Latches        = recipes.Kind{Name: "latch", Prefix: recipes.DefaultLatchPrefix}
)

// Kinds returns the kinds that have holders and waiters. The other three make programs wait without granting anything.
func Kinds() []recipes.Kind { return []recipes.Kind{Locks, Semaphores, Elections, Queues} }
