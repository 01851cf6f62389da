package clientconn

import "sync"

// Fair reports whether a client who has some of the taken items may take n more. One client may have all. Half as many
// are in reserve: of those, a client may have at most as many as it leaves to others. So nobody can shut out the
// others, and all together never have more than one and a half times all.
func Fair(all, n, has, taken int) bool { return taken+n <= all || has+n <= all*3/2-taken-n }

// Shares counts the items of each client, up to its limits. A limit of 0 means none. The zero K means an unknown client
// and is not counted. Its methods may be called concurrently.
type Shares[K comparable] struct {
	Each int // limit for one client
	All  int // limit for all clients together: see Fair

	mu    sync.Mutex // guards all below
	has   map[K]int
	taken int // by all
}

// Take counts n more items of a client. It counts nothing and returns false if a limit does not admit them.
func (s *Shares[K]) Take(whose K, n int) bool { return s.TakeBeside(whose, n, 0) }

// GiveBack reverts successful calls of Take with n items together.
func (s *Shares[K]) GiveBack(whose K, n int) { s.Take(whose, -n) }

// TakeBeside is Take for items that clients also take elsewhere: all together have at least taken.
func (s *Shares[K]) TakeBeside(whose K, n, taken int) bool {
	if whose == *new(K) || s.Each == 0 && s.All == 0 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	has := s.has[whose]
	if n > 0 && (s.Each > 0 && has+n > s.Each || s.All > 0 && !Fair(s.All, n, has, max(s.taken, taken))) {
		return false
	}
	if s.has == nil {
		s.has = map[K]int{}
	}
	s.taken += n
	if s.has[whose] += n; s.has[whose] == 0 {
		delete(s.has, whose)
	}
	return true
}
