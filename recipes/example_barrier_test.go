package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"

	"github.com/coordd/coordd/recipes"
)

// Other programs wait while the schema is migrated.
func ExampleBarrier() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	session, err := recipes.NewSession(ctx, client, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()

	barrier := recipes.NewBarrier(session, "schema", &recipes.BarrierOptions{Reason: "migration to 42"})
	if err := barrier.Hold(ctx); err != nil {
		log.Fatal(err)
	}
	var others sync.WaitGroup
	others.Go(func() { // in each of the other programs
		if err := barrier.Wait(ctx); err != nil {
			log.Fatal(err)
		}
		fmt.Println("going on")
	})
	fmt.Println("migrated")
	if err := barrier.Release(ctx); err != nil {
		log.Fatal(err)
	}
	others.Wait()
	// It prints:
	// migrated
	// going on
}

// Three clients start a load test at the same moment. For steps that need each other's results, see the example of Latch.
func ExampleDoubleBarrier() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	session, err := recipes.NewSession(ctx, client, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()

	const parties = 3
	barrier := recipes.NewDoubleBarrier(session, "load-test", parties, nil)
	work := func() error {
		round, err := barrier.Enter(ctx)
		for errors.Is(err, recipes.ErrBarrierBroken) { // a party has died or given up: wait for its replacement
			round, err = barrier.Enter(ctx)
		}
		if err != nil {
			return err
		}
		fmt.Println("all are in")
		return round.Leave(ctx)
	}
	var workers sync.WaitGroup
	for range parties {
		workers.Go(func() {
			if err := work(); err != nil {
				log.Fatal(err)
			}
		})
	}
	workers.Wait()
	// It prints:
	// all are in
	// all are in
	// all are in
}

// Three workers go through the steps of a batch. None begins a step before all have finished the last one, also if a worker
// is killed and started again, or the store is away for a while.
func ExampleLatch() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	session, err := recipes.NewSession(ctx, client, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()

	const batch = "import/2027-01-05/" // a name that no earlier batch has used
	steps, names := []string{"extract", "load"}, []string{"north", "south", "west"}

	// finish reports that a worker has done its part of a step, and waits for the others. Run repeats that after an outage.
	finish := func(step, name string) error {
		return recipes.Run(ctx, client, nil, func(ctx context.Context, session *recipes.Session) error {
			latch := recipes.NewLatch(session, batch+step, nil)
			if err := latch.Set(ctx, len(names)); err != nil {
				return err
			}
			if err := latch.CountDown(ctx, name); err != nil { // a worker that is started again counts once
				return err
			}
			return latch.Wait(ctx)
		})
	}

	var workers sync.WaitGroup
	for _, name := range names {
		workers.Go(func() { // each is a program of its own
			for _, step := range steps {
				fmt.Println(step) // do the work and save its result, unless an earlier start has saved it
				if err := finish(step, name); err != nil {
					log.Fatal(err)
				}
			}
		})
	}

	// The program that has started the workers deletes the latches, after all workers have ended.
	workers.Wait()
	for _, step := range steps {
		if err := recipes.NewLatch(session, batch+step, nil).Delete(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// It prints:
	// extract
	// extract
	// extract
	// load
	// load
	// load
}
