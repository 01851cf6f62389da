package hedging

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// tries counts where the tries of one hedged request are waiting for an answer.
type tries struct {
	mu      sync.Mutex
	waiting map[string]int // by the address of the member
}

type triesKey struct{}

func withTries(ctx context.Context) context.Context {
	return context.WithValue(ctx, triesKey{}, &tries{waiting: map[string]int{}})
}

// Choose returns the member for the request with the context ctx: the first of the addresses at which the fewest other tries
// of that request are waiting. So a request that is not hedged gets the first address. Call done when the try has ended.
func Choose(ctx context.Context, addresses []string) (address string, done func()) {
	t, isHedged := ctx.Value(triesKey{}).(*tries)
	if !isHedged {
		return addresses[0], func() {}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	address = slices.MinFunc(addresses, func(a, b string) int { return cmp.Compare(t.waiting[a], t.waiting[b]) })
	t.waiting[address]++

	return address, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.waiting[address]--
	}
}
