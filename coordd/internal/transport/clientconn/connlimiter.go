package clientconn

import (
	"net"
	"sync"
	"time"
)

// ConnLimiter limits how many connections a group of muxes may have open. That protects the log: without a free file
// descriptor, the process could not continue to write it.
type ConnLimiter struct {
	taken chan struct{} // capacity: the limit
	hosts ClientLimiter[string]
}

// NewConnLimiter returns a limiter with n slots. One [HostID] gets at most perHost; 0 means no limit.
func NewConnLimiter(n, perHost int) *ConnLimiter {
	return &ConnLimiter{taken: make(chan struct{}, n), hosts: ClientLimiter[string]{PerClient: perHost}}
}

// awaitSlot takes a slot for the next connection. Meanwhile, clients stay in the kernel's backlog. It returns false
// if the mux is closed first.
func (s *Mux) awaitSlot() bool {
	taken := s.limiter.taken
	if len(taken) == cap(taken) {
		if _, ok := s.rejections.Allow(time.Now(), rejectionInterval); ok {
			s.log.Warn("too many client connections; new ones wait. Raise --max-connections or the limit of open files", "connections", cap(taken))
		}
	}
	select {
	case taken <- struct{}{}:
		return true
	case <-s.open.Done():
		return false
	}
}

// assignSlot gives the slot to a connection. If the client's host has too many, it rejects the connection and returns nil.
func (s *Mux) assignSlot(conn net.Conn) net.Conn {
	from := &Address{Addr: conn.RemoteAddr()}
	if tcp, ok := from.Addr.(*net.TCPAddr); ok {
		from.HostID = HostID(tcp.IP.String())
	}
	if !s.limiter.hosts.Acquire(from.HostID, 1) {
		s.reject(conn, errManyFromAddress)
		<-s.limiter.taken
		return nil
	}
	return &accepted{conn, from, sync.OnceFunc(func() {
		s.limiter.hosts.Release(from.HostID, 1)
		<-s.limiter.taken
	})}
}

// accepted is a connection that has a slot until it is closed.
type accepted struct {
	net.Conn
	address *Address
	release func()
}

func (c *accepted) RemoteAddr() net.Addr { return c.address }
func (c *accepted) NetConn() net.Conn    { return c.Conn }

func (c *accepted) Close() error {
	defer c.release()
	return c.Conn.Close()
}
