package main

import (
	"errors"
	"sync"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/fence"
)

// counter is the resource that one lock protects: each holder reads its number and writes the next one.
type counter struct {
	mu     sync.Mutex
	mark   fence.Mark
	value  int
	writes int // that were admitted; more than value if updates were lost
}

// unfenced is the token of an access that the counter does not check.
var unfenced fence.Token

func (c *counter) admitLocked(token fence.Token) bool {
	if token == unfenced {
		return true
	}
	mark, err := c.mark.Admit(token)
	if errors.Is(err, fence.ErrStale) {
		return false
	}
	c.mark = must.Get(mark, err)
	return true
}

// read returns the number. It raises the mark to the token.
func (c *counter) read(token fence.Token) (value int, admitted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value, c.admitLocked(token)
}

func (c *counter) write(token fence.Token, value int) (admitted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	admitted = c.admitLocked(token)
	if admitted {
		c.value = value
		c.writes++
	}
	return admitted
}

// lostUpdates returns how many counters have lost an update.
func lostUpdates(counters []counter) (lost int) {
	for i := range counters {
		c := &counters[i]
		c.mu.Lock()
		if c.value != c.writes {
			lost++
		}
		c.mu.Unlock()
	}
	return lost
}
