package sim

import (
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
)

// config holds the choices that the seed makes before a run. Each run leaves
// out some operations and faults, so that rare events are frequent in some runs
// (Groce et al., Swarm Testing, 2012).
type config struct {
	length            time.Duration
	members, clients  int
	observers         int
	watchers, keys    int
	think             time.Duration   // average pause of a client between operations
	callTimeout       time.Duration   // a client gives up after it
	Operations        []operation     // of the clients; exported, like Kinds, so that fmt prints the names
	membership        bool            // members are added and removed
	Kinds             []kind          // kinds of faults
	faultInterval     time.Duration   // average time between faults
	netDelay          time.Duration   // average, one way
	syncDelay         time.Duration   // average time of a log write
	commitDelay       time.Duration   // average time of a store flush
	drift             float64         // maximum relative error of a machine's clock
	wrongClock        bool            // one member's clock is hours wrong
	node              raftnode.Config // what all members share
	log               wal.Options
	store             kvcore.Options
	valueBytes        int  // maximum extra bytes of a value, after its tag
	pretendUnflushed  bool // the store sometimes reports a large unflushed size
	preferWholeStores bool // send no deltas until all faults have ended
}

func newConfig(r *rand.Rand) config {
	c := config{
		length:        between(r, 60*time.Second, 150*time.Second),
		members:       oneOf(r, 1, 3, 3, 3, 3, 5),
		clients:       1 + r.IntN(5),
		watchers:      r.IntN(4),
		keys:          oneOf(r, 1, 3, 10, 30),
		think:         between(r, 20*time.Millisecond, 400*time.Millisecond),
		callTimeout:   between(r, 500*time.Millisecond, 8*time.Second),
		membership:    r.IntN(3) == 0,
		faultInterval: between(r, time.Second, 20*time.Second),
		netDelay:      between(r, 50*time.Microsecond, 10*time.Millisecond),
		syncDelay:     between(r, 100*time.Microsecond, 10*time.Millisecond),
		commitDelay:   between(r, time.Millisecond, oneOf(r, 20*time.Millisecond, time.Second)),
		drift:         oneOf(r, 0, 0.001, 0.01),
		node: raftnode.Config{
			Logger:         slog.New(slog.DiscardHandler),
			Tick:           oneOf(r, 50*time.Millisecond, 100*time.Millisecond),
			ElectionTicks:  oneOf(r, 5, 10, 10, 20),
			PreVote:        r.IntN(4) > 0,
			RequestTimeout: between(r, time.Second, 7*time.Second),
			CatchUpEntries: oneOf[uint64](r, 1, 10, 100, 5000),
			CatchUpBytes:   oneOf(r, 1<<10, 64<<10, 1<<20),
			CompactLimit:   oneOf(r, 1, 5, 1000),
		},
		log:               wal.Options{SegmentSize: oneOf[int64](r, 4<<10, 8<<10, 32<<10, 128<<10)},
		store:             kvcore.Options{RecentEvents: oneOf(r, 1, 100, 10_000), RecentBytes: oneOf(r, 1, 1<<20)},
		valueBytes:        oneOf(r, 0, 0, 0, 2000),
		pretendUnflushed:  r.IntN(4) == 0,
		preferWholeStores: r.IntN(3) == 0,
	}
	c.node.Memory = raftnode.DefaultMemory()
	c.node.Memory.Cache = c.node.CatchUpBytes / 64 // followers that lag get entries from the disk
	c.store.SpareBytes = c.node.Memory.Cache
	c.Operations = some(r, allOperations)
	c.Kinds = some(r, allKinds)
	c.observers = r.IntN(maxObservers + 1)
	c.wrongClock = r.IntN(3) == 0
	return c
}

// some returns a random, non-empty part of the values.
func some[T any](r *rand.Rand, all []T) (part []T) {
	for len(part) == 0 {
		part = where(all, func(T) bool { return r.IntN(2) == 0 })
	}
	return part
}
