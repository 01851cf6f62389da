package admission

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

const (
	// BurstBytes is how much of a snapshot is sent before the writer checks for other requests.
	BurstBytes = 256 << 10
	// SlowBurst is the shortest duration of a burst whose speed the client limits, and not this member.
	SlowBurst = 20 * time.Millisecond
)

// Throttle slows down the sending of a snapshot.
type Throttle struct {
	busy  func() bool // requests for keys are in flight
	began time.Time   // start of the current burst
	burst int         // bytes sent in the current burst
}

// NewThrottle returns a throttle for one snapshot. busy reports whether requests for keys are in flight.
func NewThrottle(busy func() bool) Throttle { return Throttle{busy: busy, began: time.Now()} }

// Sent counts bytes. After a burst, while requests for keys are in flight, it sleeps four times as long as the burst
// took: the load of a snapshot on disk and CPU must not increase their latency.
func (p *Throttle) Sent(ctx context.Context, bytes int) {
	if p.burst += bytes; p.burst < BurstBytes {
		return
	}
	if took := time.Since(p.began); took < SlowBurst && p.busy() {
		retry.Sleep(ctx, 4*took) // if ctx ends, the next Send fails
	}
	p.began, p.burst = time.Now(), 0
}
