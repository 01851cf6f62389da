package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

func ExampleWithLock() {
	ctx := context.Background()
	client, _, done := begin(ctx) // a program calls recipes.Connect
	defer done()

	err := recipes.WithLock(ctx, client, "invoices", func(ctx context.Context, token fence.Token) error {
		// Send the token with each write, and stop when ctx ends.
		fmt.Println("holding", token.Fields().Resource)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// holding /coordd/locks/invoices
}

func ExampleLead() {
	ctx := context.Background()
	client, _, done := begin(ctx) // a program calls recipes.Connect
	defer done()

	err := recipes.Lead(ctx, client, "dispatcher", "10.0.0.7:9000", func(ctx context.Context, _ fence.Token) error {
		// A service works here until ctx ends. Meanwhile, any program can ask who leads.
		address, err := recipes.Leader(ctx, client, "dispatcher")
		fmt.Println("the leader is at", address)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// the leader is at 10.0.0.7:9000
}

// A Locker limits the wait, names the caller, and reports what happens.
func ExampleLocker() {
	ctx := context.Background()
	client, session, done := begin(ctx) // a program calls recipes.Connect
	defer done()

	locker := recipes.Locker{
		MaxWait:  time.Minute,
		Identity: "worker-7",
		Notify:   new(func(e recipes.Event) { fmt.Println(e.Kind, e.Name, e.State) }),
	}
	err := locker.WithLock(ctx, client, "tariffs", func(ctx context.Context, _ fence.Token) error {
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
	// Output:
	// lock tariffs holding
	// held by worker-7
	// lock tariffs released
}
