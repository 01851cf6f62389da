package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

func ExampleWithLock() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = recipes.WithLock(ctx, client, "invoices", func(ctx context.Context, token fence.Token) error {
		// Send the token with each write, and stop when ctx ends.
		fmt.Println("holding", token.Fields().Resource)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// It prints:
	// holding /coordd/locks/invoices
}

// At most three programs download at a time.
func ExampleWithSemaphore() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = recipes.WithSemaphore(ctx, client, "downloads", 3, func(ctx context.Context, token fence.Token) error {
		fmt.Println("downloading in slot", token.Fields().Slot) // stop when ctx ends
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// It prints:
	// downloading in slot 0
}

// Every host calls RunOnce with the same due time, and the first one runs the job.
func ExampleRunOnce() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	today := time.Now().UTC().Truncate(24 * time.Hour)
	ran, err := recipes.RunOnce(ctx, client, "cleanup", today, func(context.Context, fence.Token) error {
		fmt.Println("cleaning up")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("ran here:", ran)
	// It prints:
	// cleaning up
	// ran here: true
}

// A worker that is alone gets all shards. This one stops when it has them.
func ExampleShare() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	const shards = 4
	var owned atomic.Int32
	err = recipes.Share(ctx, client, "mail", shards, func(ctx context.Context, shard int, token fence.Token) error {
		if owned.Add(1) == shards {
			fmt.Println("working on all shards")
			stop()
		}
		<-ctx.Done() // work on the shard until then, and send the token with each write
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	// It prints:
	// working on all shards
}

func ExampleLead() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = recipes.Lead(ctx, client, "dispatcher", "10.0.0.7:9000", func(ctx context.Context, _ fence.Token) error {
		// A service works here until ctx ends. Meanwhile, any program can ask who leads.
		address, err := recipes.Leader(ctx, client, "dispatcher")
		fmt.Println("the leader is at", address)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// It prints:
	// the leader is at 10.0.0.7:9000
}

// A Locker limits the wait, names the caller, and reports what happens.
func ExampleLocker() {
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

	locker := recipes.Locker{
		MaxWait:  time.Minute,
		Identity: "worker-7",
		Notify:   new(func(e recipes.Event) { fmt.Println(e.Kind, e.Name, e.State) }), // a pointer to the function
	}
	err = locker.WithLock(ctx, client, "tariffs", func(ctx context.Context, _ fence.Token) error {
		places, err := recipes.NewMutex(session, "tariffs", nil).Places(ctx)
		if err != nil {
			return err
		}
		fmt.Println("held by", places[0].Holder.Identity)
		return nil
	})
	if errors.Is(err, recipes.ErrLocked) {
		fmt.Println("others have kept the lock for a minute")
	} else if err != nil {
		log.Fatal(err)
	}
	// It prints:
	// lock tariffs holding
	// held by worker-7
	// lock tariffs released
}
