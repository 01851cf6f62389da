package grpcserver

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

const (
	// maxStrikes is how many early pings a client may send before it is disconnected, as in grpc-go.
	maxStrikes = 2
	// idlePingInterval is the shortest allowed time between pings from a client without calls.
	idlePingInterval = 2 * time.Hour
)

// pings records the client's pings. The reader owns it.
type pings struct {
	last    time.Time
	strikes int
	answers int64 // response frames sent before the last ping
}

var errTooManyPings = errors.New("grpcserver: too many pings")

// ping answers a ping, and disconnects a client that pings too often without TLS. The count restarts after each response.
func (c *conn) ping(f *http2.PingFrame) error {
	if f.IsAck() {
		if f.Data == goAwayPing {
			c.drained()
		}
		return nil
	}
	c.control(func(framer *http2.Framer) error { return framer.WritePing(true, f.Data) })
	if c.secure != nil {
		return nil // etcd counts pings only on connections without TLS
	}
	p, now := &c.pings, time.Now()
	c.mu.Lock()
	calls, answers := len(c.calls), c.answers
	c.mu.Unlock()
	interval := c.server.MinPingInterval
	if calls == 0 {
		interval = idlePingInterval
	}
	switch {
	case answers != p.answers:
		p.answers, p.strikes = answers, 0
	case now.Sub(p.last) < interval:
		p.strikes++
	}
	p.last = now
	if p.strikes > maxStrikes {
		return errTooManyPings
	}
	return nil
}

// keepalive detects clients that do not respond.
type keepalive struct {
	timer  *time.Timer  // nil: not checked; guarded by conn.mu
	heard  atomic.Int64 // time of the last data from the client, in nanoseconds since 1970
	pinged int64        // time of the last ping, in the same unit; owned by checkSilence
}

// heard records that the client has sent data.
func (c *conn) heard() { c.keepalive.heard.Store(time.Now().UnixNano()) }

// watchSilence makes checkSilence run after the given time, unless the connection has ended or needs no checks.
func (c *conn) watchSilence(after time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.server.PingInterval > 0 && !c.closed {
		c.keepalive.timer = time.AfterFunc(after, c.checkSilence)
	}
}

// checkSilence pings a client that has been silent for PingInterval, and disconnects it if it does not respond.
func (c *conn) checkSilence() {
	s, k := c.server, &c.keepalive
	now, heard := time.Now().UnixNano(), k.heard.Load()
	next := s.PingInterval - time.Duration(now-heard)
	if next <= 0 {
		if k.pinged > heard {
			c.cut()
			return
		}
		k.pinged = now
		c.control(func(f *http2.Framer) error { return f.WritePing(false, [8]byte{}) })
		c.flush()
		next = s.PingTimeout
	}
	c.watchSilence(next)
}
