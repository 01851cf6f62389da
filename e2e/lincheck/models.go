package lincheck

import "maps"

// RWMutex is a lock with one writer or any number of readers. A token is higher than those of all earlier
// writers, and a writer's token is also higher than those of all earlier readers. Without readers, it is a mutex.
func RWMutex() Model {
	type state struct {
		writer              string
		readers             set
		newest, newestWrite int64
	}
	return model(state{}, func(s state, op Op) (state, bool) {
		switch {
		case op.Do == Acquire && op.Shared:
			s.readers = s.readers.with(op.Who, 0)
			ok := s.writer == "" && op.Token > s.newestWrite
			s.newest = max(s.newest, op.Token)
			return s, ok
		case op.Do == Acquire:
			ok := s.writer == "" && len(s.readers) == 0 && op.Token > s.newest
			s.writer, s.newest, s.newestWrite = op.Who, op.Token, op.Token
			return s, ok
		case op.Do == Release && s.writer == op.Who:
			s.writer = ""
			return s, true
		case op.Do == Release:
			without, ok := s.readers.without(op.Who)
			s.readers = without
			return s, ok
		case op.Do == Transfer: // a writer becomes a reader and keeps its token
			ok := s.writer == op.Who
			s.writer, s.readers = "", s.readers.with(op.To, 0)
			return s, ok
		}
		return s, false
	})
}

// Semaphore is a semaphore whose weights do not exceed the limit whenever it grants something.
func Semaphore(limit int64) Model {
	type state struct {
		limit   int64
		holders set
	}
	return model(state{limit: limit}, func(s state, op Op) (state, bool) {
		switch op.Do {
		case Acquire:
			s.holders = s.holders.with(op.Who, op.Weight)
			return s, s.holders.sum() <= s.limit
		case Release:
			without, ok := s.holders.without(op.Who)
			s.holders = without
			return s, ok
		case SetLimit:
			s.limit = op.Weight
			return s, true
		}
		return s, false
	})
}

// Election has one leader at a time and rising tokens. A leader may hand over to a successor by Transfer,
// followed by the successor's Acquire.
func Election() Model {
	type state struct {
		leader    string
		appointed bool // and does not know it yet
		newest    int64
	}
	return model(state{}, func(s state, op Op) (state, bool) {
		switch op.Do {
		case Acquire:
			ok := s.leader == "" || s.appointed && s.leader == op.Who
			return state{leader: op.Who, newest: max(s.newest, op.Token)}, ok && (op.Token > s.newest || op.Token == 0)
		case Release:
			return state{newest: s.newest}, s.leader == op.Who
		case Transfer:
			return state{leader: op.To, appointed: true, newest: s.newest}, s.leader == op.Who && !s.appointed
		case Leader:
			return s, s.leader == op.To
		}
		return s, false
	})
}

// Register is a number with a high-water mark of tokens. It refuses an access if it has admitted a higher
// token; for readers, only the tokens of writers count.
func Register() Model {
	type state struct{ newest, newestWrite, value int64 }
	return model(state{}, func(s state, op Op) (state, bool) {
		stale := op.Token < s.newestWrite || !op.Shared && op.Token < s.newest
		if stale || op.Refused {
			return s, stale && op.Refused
		}
		s.newest = max(s.newest, op.Token)
		if !op.Shared {
			s.newestWrite = max(s.newestWrite, op.Token)
		}
		switch op.Do {
		case Advance:
			return s, true
		case Read:
			return s, op.Value == s.value
		case Write:
			s.value = op.Value
			return s, !op.Shared
		}
		return s, false
	})
}

// set contains names with weights. Its values never change.
type set map[string]int64

func (s set) with(name string, weight int64) set {
	more := set{name: weight}
	maps.Copy(more, s)
	return more
}

func (s set) without(name string) (rest set, found bool) {
	rest = maps.Clone(s)
	delete(rest, name)
	return rest, len(rest) < len(s)
}

func (s set) sum() (sum int64) {
	for _, weight := range s {
		sum += weight
	}
	return sum
}
