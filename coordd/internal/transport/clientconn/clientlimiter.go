package clientconn

import "sync"

// Fair reports whether a client may take n more items. It holds has items, and all clients together hold taken.
// Up to the limit all, any client may. Above it lies a reserve of all/2. One client gets at most half of the free reserve,
// so it cannot starve the others.
func Fair(all, n, has, taken int) bool { return taken+n <= all || has+n <= all*3/2-taken-n }

// ClientLimiter counts the items of each client, up to its limits. A limit of 0 means none. The zero K means an unknown client
// and is not counted. Its methods may be called concurrently.
type ClientLimiter[K comparable] struct {
	PerClient int // limit for one client
	Total     int // limit for all clients together: see Fair

	mu    sync.Mutex // guards all below
	has   map[K]int
	taken int // by all
}

// Acquire counts n more items of a client. It counts nothing and returns false if a limit does not admit them.
func (s *ClientLimiter[K]) Acquire(clientID K, n int) bool { return s.AcquireShared(clientID, n, 0) }

// Release reverts successful calls of Acquire with n items together.
func (s *ClientLimiter[K]) Release(clientID K, n int) { s.Acquire(clientID, -n) }

// AcquireShared is Acquire for items that clients also take elsewhere: all together have at least taken.
func (s *ClientLimiter[K]) AcquireShared(clientID K, n, taken int) bool {
	if clientID == *new(K) || s.PerClient == 0 && s.Total == 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	has := s.has[clientID]
	if n > 0 && (s.PerClient > 0 && has+n > s.PerClient || s.Total > 0 && !Fair(s.Total, n, has, max(s.taken, taken))) {
		return false
	}
	if s.has == nil {
		s.has = map[K]int{}
	}
	s.taken += n
	if s.has[clientID] += n; s.has[clientID] == 0 {
		delete(s.has, clientID)
	}
	return true
}
