package admission

import (
	"context"
	"time"

	"github.com/coordd/coordd/coordd/internal/retry"
)

const (
	// BurstBytes is how much of a snapshot is sent before the writer checks for other requests.
	BurstBytes = 256 << 10
	// SlowBurst is the shortest duration of a stint whose speed the client limits, and not this member.
	SlowBurst = 20 * time.Millisecond
)

// Throttle slows down the sending of a store.
type Throttle struct {
	busy  func() bool // requests for keys are under way
	began time.Time   // start of the current stint
	stint int         // bytes sent in the current stint
}

// NewThrottle returns a pacer for one snapshot. busy reports whether requests for keys are in flight.
func NewThrottle(busy func() bool) Throttle { return Throttle{busy: busy, began: time.Now()} }

// Sent counts bytes. After a stint, while requests for keys are under way, it pauses four times as long as the stint
// took: the load of a snapshot on disk and processor must not increase their latency.
func (p *Throttle) Sent(ctx context.Context, bytes int) {
	if p.stint += bytes; p.stint < BurstBytes {
		return
	}
	if took := time.Since(p.began); took < SlowBurst && p.busy() {
		retry.Sleep(ctx, 4*took) // if ctx ends, the next Send fails
	}
	p.began, p.stint = time.Now(), 0
}
