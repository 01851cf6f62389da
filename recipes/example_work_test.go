package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

func ExampleElection() {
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

	election := recipes.NewElection(session, "scheduler", nil)
	leadership, err := election.Campaign(ctx, "10.0.0.7:9000") // waits until elected
	if err != nil {
		log.Fatal(err)
	}
	// Lead until leadership.Context() is done. With the guard, the store refuses writes of a former leader.
	resp, err := client.Txn(ctx).If(leadership.Guard()).Then(clientv3.OpPut("plan", "v1")).Commit()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("written:", resp.Succeeded)
	if err := leadership.Proclaim(ctx, "10.0.0.7:9001"); err != nil {
		log.Fatal(err)
	}
	if err := leadership.Resign(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// written: true
}

// With Observe, programs that are not candidates see each new leader, and when there is none.
func ExampleElection_Observe() {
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

	election := recipes.NewElection(session, "database", nil)
	leadership, err := election.Campaign(ctx, "db-1")
	if err != nil {
		log.Fatal(err)
	}
	for state, err := range election.Observe(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		if state.KV != nil {
			fmt.Println("leader:", string(state.KV.Value))
			if err := leadership.Resign(ctx); err != nil {
				log.Fatal(err)
			}
			continue
		}
		fmt.Println("nobody leads")
		break
	}
	// It prints:
	// leader: db-1
	// nobody leads
}

// RunForever leads, and campaigns again after each term, until lead fails or the session ends.
func ExampleElection_RunForever() {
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

	election := recipes.NewElection(session, "scheduler", nil)
	shutdown := errors.New("shutdown")
	terms := 0
	err = election.RunForever(ctx, "10.0.0.7:9000", func(ctx context.Context, leadership *recipes.Leadership) error {
		if terms++; terms == 2 {
			return shutdown
		}
		fmt.Println("leading") // until ctx ends
		return nil
	})
	fmt.Println(err)
	// It prints:
	// leading
	// shutdown
}

// A leader hands over to a candidate of its choice before it restarts.
func ExampleLeadership_Transfer() {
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

	election := recipes.NewElection(session, "primary", nil)
	leadership, err := election.Campaign(ctx, "a")
	if err != nil {
		log.Fatal(err)
	}
	elected := make(chan *recipes.Leadership)
	go func() { // in another program
		next, err := election.Campaign(ctx, "b")
		if err != nil {
			log.Fatal(err)
		}
		elected <- next
	}()

	candidate := ""
	for candidate == "" {
		places, err := election.Places(ctx)
		if err != nil {
			log.Fatal(err)
		}
		for _, p := range places {
			if p.State == recipes.Waiting && p.Value == "b" {
				candidate = p.Key
			}
		}
	}
	if err := leadership.Transfer(ctx, candidate); err != nil {
		log.Fatal(err)
	}
	next := <-elected
	order, err := next.Token().Compare(leadership.Token())
	fmt.Println("later token:", order > 0, err)
	if err := next.Resign(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// later token: true <nil>
}

// The queue delivers an item again if its consumer returned it or died.
func ExampleQueue() {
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

	queue := recipes.NewQueue(session, "mails", nil)
	if _, err := queue.Put(ctx, []byte("to ada")); err != nil {
		log.Fatal(err)
	}
	for range 2 {
		delivery, err := queue.Claim(ctx) // waits for an item
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s, claim %d\n", delivery.Value, delivery.Claims)
		if delivery.Claims == 1 {
			err = delivery.Unlock(ctx) // gives it back
		} else {
			err = delivery.Ack(ctx) // it is done
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	left, err := queue.Len(ctx)
	fmt.Println(left, err)
	// It prints:
	// to ada, claim 1
	// to ada, claim 2
	// 0 <nil>
}
