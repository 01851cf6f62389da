package main

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

// By default, Go collects when the heap has doubled. A small heap is then collected all the time under load, and a large
// one wastes as much as it holds. So the garbage that is allowed between two collections, the slack, follows the load.
const (
	// slackTime is the wanted time between collections, as far as minSlack and maxSlack allow.
	slackTime = 250 * time.Millisecond
	minSlack  = 1 << 20
	maxSlack  = 24 << 20
	// A collection takes time for the part of the heap that has pointers, which is mostly the index. The collector should
	// scan at most scanRate bytes per second, as far as maxScanSlack allows. The first cheapScan bytes of a collection do
	// not count: a member with few keys stays small.
	scanRate     = 8 << 20
	maxScanSlack = 64 << 20
	cheapScan    = 2 << 20
	// minPercent is the least slack in percent of the live heap, because each collection must mark all of that.
	minPercent = 60

	// The collector is adjusted at one of these intervals. Under load, the live heap changes with each collection.
	busyInterval = 25 * time.Millisecond
	idleInterval = 250 * time.Millisecond

	// loadInterval is the time over which a load is measured.
	loadInterval = 3 * time.Second
	// minLoad is how many bytes must be allocated in that time to count as a load.
	minLoad = 1 << 20
	// loadDrop is the factor by which allocation has fallen when a load has ended.
	loadDrop = 8
	// After giving memory back, the collector rests one second for each restBytes of the heap that have pointers. With
	// thousands of clients a collection takes seconds, and each report for an open console is a load that ends.
	restBytes = 1 << 20
)

// heapState is what the runtime reports, in bytes.
type heapState struct {
	at        time.Time
	allocated int64 // since the start
	scannable int64 // the part of the heap that has pointers, with the garbage since the last collection
	live      int64 // at the last collection, with stacks and global variables
}

func readHeap() heapState {
	samples := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/scan/heap:bytes"},
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"},
	}
	metrics.Read(samples)
	h := heapState{at: time.Now(), allocated: int64(samples[0].Value.Uint64()), scannable: int64(samples[1].Value.Uint64())}
	for _, s := range samples[2:] {
		h.live += int64(s.Value.Uint64())
	}
	return h
}

// allocationRate returns the bytes per second between two states.
func allocationRate(before, now heapState) float64 {
	return float64(now.allocated-before.allocated) / now.at.Sub(before.at).Seconds()
}

// wantedSlack returns the slack in bytes for an allocation rate, and the live bytes that have pointers.
func wantedSlack(rate float64, scannable int64) float64 {
	forTime := min(rate*slackTime.Seconds(), maxSlack)
	forScans := min(rate*float64(scannable-cheapScan)/scanRate, maxScanSlack)
	return max(forTime, forScans, minSlack)
}

// gcPercent returns the value of GOGC for a live heap and its slack.
func gcPercent(live int64, slack float64) int {
	const minHeap = 4 << 20 // the runtime takes the percentage of at least so much
	const step = 20         // each change stops the world
	return max(int(100*slack/float64(max(live, minHeap)))/step*step, minPercent)
}

// runtimeLimit returns the value of GOMEMLIMIT for a member's limit, and whether the live heap fits. The rest of the limit is
// for the kernel, the program's code and the cache of the store. If the live heap does not fit, collecting without pause
// would not help.
func runtimeLimit(limit, live int64) (bytes int64, fits bool) {
	wanted, needed := limit/4*3, live+live/4+8<<20
	return max(wanted, needed), needed <= limit
}

// loadMeter notices when a load has ended.
type loadMeter struct {
	allocated int64         // at the last call
	peak      int64         // the most in one interval since the last load ended
	resting   time.Duration // until the next load may end
}

// rest delays the next end of a load, given the live bytes that have pointers.
func (m *loadMeter) rest(scannable int64) {
	m.resting = time.Duration(scannable/restBytes) * time.Second
}

// ended is called once per loadInterval.
func (m *loadMeter) ended(allocated int64) bool {
	recent := allocated - m.allocated
	m.allocated, m.peak = allocated, max(m.peak, recent)
	m.resting = max(0, m.resting-loadInterval)
	if m.resting > 0 || m.peak < minLoad || recent > m.peak/loadDrop {
		return false
	}
	m.peak = 0
	return true
}

// collector sets the garbage collector of the process. GOGC and GOMEMLIMIT in the environment take precedence.
type collector struct {
	limit int64 // 0: none
	log   *slog.Logger

	percent int // the values that were set last
	bytes   int64
	fitted  time.Time // when the live heap last fitted the limit
	warned  bool
}

// run adjusts the collector, and returns free memory to the system after a load, such as the start. The runtime alone would
// take minutes for that.
func (c *collector) run(ctx context.Context) {
	var load loadMeter
	var rate float64
	var scannable, least int64 // the least values in the last loadInterval and in this one: they have the least garbage
	rateFrom := readHeap()
	loadFrom := rateFrom.at
	for {
		now := readHeap()
		if now.at.Sub(rateFrom.at) >= 2*slackTime {
			rate, rateFrom = allocationRate(rateFrom, now), now
		}
		c.adjust(now, wantedSlack(rate, scannable))
		least = min(least, now.scannable)
		if now.at.Sub(loadFrom) >= loadInterval {
			scannable, least = least, now.scannable
			if loadFrom = now.at; load.ended(now.allocated) {
				runtime.GC() // pools keep their buffers for one collection
				debug.FreeOSMemory()
				load.rest(readHeap().scannable)
			}
		}
		interval := idleInterval
		if c.percent > minPercent {
			interval = busyInterval
		}
		if !retry.Sleep(ctx, interval) {
			return
		}
	}
}

func (c *collector) adjust(now heapState, slack float64) {
	if percent := gcPercent(now.live, slack); percent != c.percent && os.Getenv("GOGC") == "" {
		c.percent = percent
		debug.SetGCPercent(percent)
	}
	if c.limit == 0 {
		return
	}
	bytes, fits := runtimeLimit(c.limit, now.live)
	if bytes != c.bytes && os.Getenv("GOMEMLIMIT") == "" {
		c.bytes = bytes
		debug.SetMemoryLimit(bytes)
	}
	if fits || c.fitted.IsZero() {
		c.fitted = now.at
	}
	const peakTime = 5 * loadInterval // a start reserves memory that it does not use
	if now.at.Sub(c.fitted) > peakTime && !c.warned {
		const mib = 1 << 20
		c.warned = true
		c.log.Warn("keys, history and clients need more memory than the limit allows; raise it, or compact",
			"needed", input.FormatSize((bytes+mib-1)/mib*mib), "memory-limit", input.FormatSize(c.limit))
	}
}
