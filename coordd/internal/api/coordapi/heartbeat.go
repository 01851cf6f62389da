package coordapi

import (
	"sync"
	"time"

	"google.golang.org/grpc"
)

// maxSilence is the longest time between two events of a stream with heartbeats. Proxies commonly end a response that is
// silent for 30 or 60 s.
const maxSilence = 10 * time.Second

// repeater sends the last message of a stream again whenever the stream has been silent for interval.
type repeater[M any] struct {
	stream   grpc.ServerStreamingServer[M]
	interval time.Duration

	mu    sync.Mutex // held during a send; guards the rest
	last  *M         // nil after stop
	timer *time.Timer
}

func (r *repeater[M]) send(m *M) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer == nil {
		r.timer = time.AfterFunc(r.interval, r.repeat)
	}
	r.last = m
	r.timer.Reset(r.interval)
	return r.stream.Send(m)
}

func (r *repeater[M]) repeat() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last != nil && r.stream.Send(r.last) == nil { // a failure also ends the stream's context
		r.timer.Reset(r.interval)
	}
}

// stop returns when nothing more is sent.
func (r *repeater[M]) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = nil
}
