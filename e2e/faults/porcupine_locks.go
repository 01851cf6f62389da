package main

import (
	"path"
	"slices"
)

// lockEvent is the beginning or the end of a hold.
type lockEvent struct {
	Release bool
	Token   int64
	Shared  bool
}

// lockState is the state of a lock, an election, or one slot of a semaphore.
type lockState struct {
	writer  int64   // its token; 0: none
	readers []int64 // sorted; nil: none
	// The highest tokens that were granted.
	highest, highestWriter int64
}

var lockModel = model[lockState, lockEvent]{
	checker: "Porcupine: a lock has one writer or only readers, with rising tokens",
	step:    lockState.after,
}

// after allows that a holder keeps its token when it changes between reading and writing.
func (s lockState) after(e lockEvent) (lockState, bool) {
	i, reads := slices.BinarySearch(s.readers, e.Token)
	var ok bool
	switch {
	case e.Release && e.Shared:
		ok = reads
		if ok {
			s.readers = slices.Concat(s.readers[:i], s.readers[i+1:])
		}
	case e.Release:
		ok, s.writer = s.writer == e.Token, 0
	case e.Shared:
		ok = s.writer == 0 && !reads && e.Token >= s.highestWriter
		s.readers = slices.Concat(s.readers[:i], []int64{e.Token}, s.readers[i:])
	default:
		ok = s.writer == 0 && len(s.readers) == 0 && e.Token >= s.highest && e.Token > s.highestWriter
		s.writer, s.highestWriter = e.Token, e.Token
	}
	s.highest = max(s.highest, e.Token)
	return s, ok
}

// lockHistories returns the history of each lock and slot.
//
// Nobody knows when a hold has ended whose worker was killed, whose lease has expired, or whose release was not
// confirmed. It may be at any time after the holder's last claim. An earlier end never forbids another operation, so
// each hold ends during that claim.
func lockHistories(claims []claim) map[string][]operation[lockEvent] {
	type hold struct {
		lock   string
		token  int64
		shared bool
	}
	histories, last := map[string][]operation[lockEvent]{}, map[hold]claim{}
	for _, c := range claims { // those of one hold are in one log, and begin with its acquisition
		h := hold{path.Join("lock", c.Lock, c.Slot), c.Token, c.Shared}
		if before, held := last[h]; c.Evidence == acquired {
			histories[h.lock] = append(histories[h.lock], operation[lockEvent]{c.Since, c.Until, lockEvent{Token: c.Token, Shared: c.Shared}})
			last[h] = c
		} else if held && c.Since > before.Since {
			last[h] = c
		}
	}
	for h, c := range last {
		histories[h.lock] = append(histories[h.lock], operation[lockEvent]{c.Since, c.Until, lockEvent{Release: true, Token: c.Token, Shared: c.Shared}})
	}
	return histories
}

// counterAccess is a read or a write of a counter.
type counterAccess struct {
	Token          int64
	Shared         bool
	Write, Refused bool
	Value          int64 // that was read or written
}

// counterState is a counter with the highest tokens that it has admitted.
type counterState struct{ value, highest, highestWriter int64 }

var counterModel = model[counterState, counterAccess]{
	checker: "Porcupine: fenced counters refuse only stale tokens, and lose no increment",
	step:    counterState.after,
}

func (s counterState) after(a counterAccess) (counterState, bool) {
	stale := a.Token < s.highestWriter || !a.Shared && a.Token < s.highest
	if stale || a.Refused {
		return s, stale && a.Refused
	}
	s.highest = max(s.highest, a.Token)
	if !a.Shared {
		s.highestWriter = a.Token
	}
	if a.Write {
		s.value++
	}
	return s, a.Value == s.value
}
