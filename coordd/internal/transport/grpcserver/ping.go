package grpcserver

import (
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

const (
	// maxPingStrikes is how many early pings a client may send before it is disconnected, as in grpc-go.
	maxPingStrikes = 2
	// idlePingInterval is the shortest allowed time between pings from a client without calls.
	idlePingInterval = 2 * time.Hour
)

// pings records the client's pings. The reader owns it.
type pings struct {
	last           time.Time
	strikes        int
	responseFrames int64 // response frames sent before the last ping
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
	if f.Data == bdpPing {
		c.delayBDPAck()
	} else {
		c.control(func(framer *http2.Framer) error { return framer.WritePing(true, f.Data) })
	}
	if c.secure != nil {
		return nil // etcd counts pings only on connections without TLS
	}
	p, now := &c.pings, time.Now()
	c.mu.Lock()
	calls, responseFrames := len(c.calls), c.responseFrames
	c.mu.Unlock()
	interval := c.server.MinPingInterval
	if calls == 0 {
		interval = idlePingInterval
	}
	switch {
	case responseFrames != p.responseFrames:
		p.responseFrames, p.strikes = responseFrames, 0
	case now.Sub(p.last) < interval:
		p.strikes++
	}
	p.last = now
	if p.strikes > maxPingStrikes {
		return errTooManyPings
	}
	return nil
}

// bdpPing is the ping with which grpc-go estimates the bandwidth-delay product, to size its windows. It sends one after
// each response, unless the last one is unanswered. No call waits for the answer.
var bdpPing = [8]byte{2, 4, 16, 16, 9, 14, 7, 7}

// bdpAckDelay is how long the answer to a bdpPing waits for other frames.
const bdpAckDelay = 20 * time.Millisecond

// delayBDPAck lets the answer to a bdpPing leave with the next write. Writes of their own would double the packets that a
// busy client gets.
func (c *conn) delayBDPAck() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueBDPAck() // only one answer waits
	c.bdpAck = time.AfterFunc(bdpAckDelay, func() {
		c.mu.Lock()
		c.queueBDPAck()
		c.mu.Unlock()
		c.flush()
	})
}

// queueBDPAck appends the delayed answer to a bdpPing, if there is one.
func (o *output) queueBDPAck() {
	if o.bdpAck == nil {
		return
	}
	o.bdpAck.Stop()
	o.bdpAck = nil
	_ = o.framer.WritePing(true, bdpPing) // the queue accepts every frame
}

// keepalive detects clients that do not respond.
type keepalive struct {
	timer       *time.Timer  // nil: not checked; guarded by conn.mu
	lastContact atomic.Int64 // time of the last data from the client, in nanoseconds since 1970
	pinged      int64        // time of the last ping, in the same unit; owned by checkKeepalive
}

// recordContact records that the client has sent data.
func (c *conn) recordContact() { c.keepalive.lastContact.Store(time.Now().UnixNano()) }

// scheduleKeepalive makes checkKeepalive run after the given time, unless the connection has ended or needs no checks.
func (c *conn) scheduleKeepalive(after time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.server.PingInterval > 0 && !c.closed {
		c.keepalive.timer = time.AfterFunc(after, c.checkKeepalive)
	}
}

// checkKeepalive pings a client that has been silent for PingInterval, and disconnects it if it does not respond.
func (c *conn) checkKeepalive() {
	s, k := c.server, &c.keepalive
	now, heard := time.Now().UnixNano(), k.lastContact.Load()
	next := s.PingInterval - time.Duration(now-heard)
	if next <= 0 {
		if k.pinged > heard {
			c.disconnect()
			return
		}
		k.pinged = now
		c.control(func(f *http2.Framer) error { return f.WritePing(false, [8]byte{}) })
		c.flush()
		next = s.PingTimeout
	}
	c.scheduleKeepalive(next)
}
