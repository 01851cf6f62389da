package coordapi

import (
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
)

// The waiter polls, as Python and Node do. The caller ahead of it does not admit it, and later ones do not pass it.
func TestPlainCallerKeepsToItsLowerLimit(t *testing.T) {
	const name, one, five = `"semaphore": "n"`, `"semaphore": "n", "limit": 1`, `"semaphore": "n", "limit": 5`
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		strict, p := r.open(t, t.Context(), 600), r.open(t, t.Context(), 600)
		p.granted("all", five+`, "weight": 5`)
		p.waits("ahead", five)
		strict.waits("strict", one)

		p.release("all", name)
		p.granted("ahead", five+`, "keep_place": true`)
		strict.waits("strict", one)
		p.refused(codes.AlreadyExists, "later", five+`, "wait_ms": 5000`)
		p.refused(codes.FailedPrecondition, "heavy", one+`, "weight": 2`)

		p.release("ahead", name)
		strict.granted("strict", one+`, "keep_place": true`)
	})
}

func TestPlainCallerRaisesTheLimitOfAnIdleSemaphore(t *testing.T) {
	const name, one, three = `"semaphore": "n"`, `"semaphore": "n", "limit": 1`, `"semaphore": "n", "limit": 3`
	synctest.Test(t, func(t *testing.T) {
		p := newBubbleHarness(t, nil).open(t, t.Context(), 600)
		p.granted("first", one)
		p.refused(codes.AlreadyExists, "early", three+`, "wait_ms": 5000`)

		p.release("first", name)
		p.granted("heavy", three+`, "weight": 2`)
		p.granted("third", name)
		p.refused(codes.AlreadyExists, "fourth", three+`, "wait_ms": 5000`)
	})
}
