package raftnode

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/kvcore"
)

// If the caller of a waiting request gives up, the request must not get into any log.
func TestAbandonedRequestsAreNotProposed(t *testing.T) {
	p := newProposals(DefaultMemory().Waiting)
	staying, gone := t.Context(), func() context.Context {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		return ctx
	}()
	add := func(ctx context.Context) *request {
		c := &request{ctx: ctx, encoded: make([]byte, headerBytes+100), since: time.Now(), result: make(chan kvcore.Result, 1)}
		if err := p.add(c); err != nil {
			t.Fatal(err)
		}
		return c
	}
	first, kept, last := add(gone), add(staying), add(gone)
	b, _ := p.next(1, time.Now(), time.Now())
	if b == nil || len(b.requests) != 1 || b.requests[0] != kept {
		t.Fatalf("proposed %v, want only the request whose caller waits", b)
	}
	for _, c := range []*request{first, last} {
		if r := <-c.result; !errors.Is(r.Err, context.Canceled) {
			t.Errorf("an abandoned request ended with %v, want context.Canceled", r.Err)
		}
	}
	add(gone)
	if b, _ := p.next(1, time.Now(), time.Now()); b != nil {
		t.Errorf("an abandoned request was proposed: %v", b)
	}
	if len(p.waiting) != 0 || p.waitingBytes != 0 {
		t.Errorf("%d requests of %d bytes still wait, want none", len(p.waiting), p.waitingBytes)
	}
	for range maxWaiting { // without a leader, abandoned requests must make room too
		add(gone)
	}
	p.expire(time.Now().Add(-time.Hour), ErrNoLeader)
	add(staying)
}
