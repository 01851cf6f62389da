package recipes_test

import (
	"context"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// Most programs need only Connect and WithLock.
func Example() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = recipes.WithLock(ctx, client, "report", func(ctx context.Context, token fence.Token) error {
		// Only one program is here at a time. Send the token with each write, and stop when ctx ends.
		fmt.Println("writing the report")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// It prints:
	// writing the report
}

// A session is a lease that the library keeps alive. Its locks end with it.
func ExampleNewSession() {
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

	mutex := recipes.NewMutex(session, "jobs/nightly", &recipes.MutexOptions{Reason: "nightly report"})
	hold, err := mutex.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	// The store itself refuses the write if the lock was lost.
	resp, err := client.Txn(ctx).If(hold.Guard()).Then(clientv3.OpPut("report", "done")).Commit()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("written:", resp.Succeeded)
	if err := hold.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// written: true
}

// Run begins again with a new session when one is lost.
func ExampleRun() {
	ctx := context.Background()
	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	options := &recipes.SessionOptions{TTLSeconds: 5, Identity: "worker-7"}
	terms := 0
	err = recipes.Run(ctx, client, options, func(ctx context.Context, session *recipes.Session) error {
		if terms++; terms == 1 {
			// As if the machine was cut off for longer than the TTL. The session may end before the response comes.
			_, _ = client.Revoke(ctx, session.Lease())
		}
		return recipes.NewMutex(session, "worker", nil).Do(ctx, func(ctx context.Context, token fence.Token) error {
			fmt.Println("working in session", terms)
			return nil
		})
	})
	fmt.Println(err)
	// It prints:
	// working in session 2
	// <nil>
}
