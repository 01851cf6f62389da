package clientconn

import (
	"net"
	"sync"
	"time"
)

// Places limits how many connections a group of splitters may have open. That protects the log: without a free file
// descriptor, the process could not continue to write it.
type Places struct {
	taken   chan struct{} // capacity: the limit
	origins Shares[string]
}

// NewPlaces returns n places. One [Origin] gets at most perOrigin; 0 means no limit.
func NewPlaces(n, perOrigin int) *Places {
	return &Places{taken: make(chan struct{}, n), origins: Shares[string]{Each: perOrigin}}
}

// awaitPlace takes a place for the next connection. Meanwhile, clients stay in the kernel's backlog. It returns false
// if the splitter is closed first.
func (s *Splitter) awaitPlace() bool {
	taken := s.places.taken
	if len(taken) == cap(taken) {
		if _, ok := s.rejections.Turn(time.Now(), rejectionInterval); ok {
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

// seat gives the place to a connection. If the client's origin has too many, it rejects the connection and returns nil.
func (s *Splitter) seat(conn net.Conn) net.Conn {
	from := &Address{Addr: conn.RemoteAddr()}
	if tcp, ok := from.Addr.(*net.TCPAddr); ok {
		from.Origin = Origin(tcp.IP.String())
	}
	if !s.places.origins.Take(from.Origin, 1) {
		s.reject(conn, errManyFromAddress)
		<-s.places.taken
		return nil
	}
	return &accepted{conn, from, sync.OnceFunc(func() {
		s.places.origins.GiveBack(from.Origin, 1)
		<-s.places.taken
	})}
}

// accepted is a connection that has a place until it is closed.
type accepted struct {
	net.Conn
	address *Address
	leave   func()
}

func (c *accepted) RemoteAddr() net.Addr { return c.address }
func (c *accepted) NetConn() net.Conn    { return c.Conn }

func (c *accepted) Close() error {
	defer c.leave()
	return c.Conn.Close()
}
