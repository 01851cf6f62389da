package seeded

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/recipes"
)

const queuePath = recipes.DefaultQueuePrefix + "/it"

// queue puts items, each with a value of its own, and works on them. The first program only puts.
type queue struct{ items []*item }

// item is what the programs know of an item.
type item struct {
	put    bool // Put has succeeded
	acking bool // Ack was called
	acked  bool // Ack has succeeded
}

func (q *queue) round(wk *worker) {
	named := recipes.NewQueue(wk.session.Session, "it", nil)
	if wk.first || wk.oneIn(3) {
		q.put(wk, named)
	} else {
		q.consume(wk, named)
	}
	q.checkItems(wk.world)
}

func (q *queue) put(wk *worker, named *recipes.Queue) {
	it, value := new(item), fmt.Append(nil, len(q.items))
	q.items = append(q.items, it)
	err := wk.do("Put", func(ctx context.Context) error {
		_, err := named.Put(ctx, value)
		return err
	}, recipes.ErrInDoubt)
	it.put = err == nil
}

func (q *queue) consume(wk *worker, named *recipes.Queue) {
	busy := func() bool { return wk.isHeld() || len(wk.store.now().below(queuePath+"/items/")) == 0 }
	var d *recipes.Delivery
	err := wk.wait("Claim", busy, func(ctx context.Context) (err error) {
		d, err = named.Claim(ctx)
		return err
	})
	if err != nil {
		return
	}
	h, it := wk.granted(d.Hold), q.itemOf(d.Value)
	wk.use(h)
	if wk.oneIn(4) {
		_ = wk.release(h, "Unlock", d.Unlock)
		return
	}
	it.acking = true
	if wk.release(h, "Ack", d.Ack) == nil {
		it.acked = true
	}
	wk.sleep(wk.ctx, wk.upTo(time.Second))
}

func (q *queue) itemOf(value []byte) *item {
	var number int
	_, _ = fmt.Sscan(string(value), &number) // put has written it
	return q.items[number]
}

// checkItems checks that an item is in the store once, from its Put to its Ack.
func (q *queue) checkItems(w *world) {
	copies := map[*item]int{}
	for _, kv := range w.store.now().below(queuePath + "/items/") {
		copies[q.itemOf(kv.Value)]++
	}
	for number, it := range q.items {
		switch n := copies[it]; {
		case n > 1:
			w.fail("item %d is in the queue %d times", number, n)
		case n == 1 && it.acked:
			w.fail("item %d was acknowledged, but is in the queue", number)
		case n == 0 && it.put && !it.acking:
			w.fail("item %d is lost", number)
		}
	}
}
