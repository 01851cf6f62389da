package replica

import (
	"sync"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
)

// newestLifetime is how long an observer that does not call again hides those with older data.
const newestLifetime = 30 * time.Second

// newestObserver remembers which of the observers that have called has the newest data. Without a majority they all call the
// members, which know no address of them otherwise. The zero value is ready, and safe for concurrent use.
type newestObserver struct {
	mu      sync.Mutex
	machine *coordpb.Machine
	called  time.Time
}

func (n *newestObserver) note(now time.Time, caller *coordpb.Machine) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if caller.GetApplied() >= n.machine.GetApplied() || now.Sub(n.called) > newestLifetime {
		n.machine, n.called = caller, now
	}
}

// urls returns its peer URLs, or nil.
func (n *newestObserver) urls() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.machine.GetPeerUrls()
}
