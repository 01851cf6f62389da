package coordtest_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

// lead is the program under test. Only one instance at a time does the work, until ctx ends.
func lead(ctx context.Context, client *clientv3.Client, work func(context.Context)) error {
	for {
		session, err := recipes.NewSession(ctx, client, nil)
		if err != nil {
			return err
		}
		mutex := recipes.NewMutex(session, "scheduler", nil)
		err = mutex.Do(ctx, func(ctx context.Context, _ fence.Token) error {
			work(ctx)
			return ctx.Err()
		})
		session.Close()
		if ctx.Err() != nil || !errors.Is(err, recipes.ErrLost) {
			return err
		}
	}
}

// In your own package the function below is a test. Here TestExample runs it.
func Example() {
	_ = func(t *testing.T) { synctest.Test(t, testLeadershipPassesOn) }
}

// A leader that loses its connection stops before another program leads.
func testLeadershipPassesOn(t *testing.T) {
	server := coordtest.Start(t)
	leaders := make(chan string, 2) // names of programs that begin to lead
	stopped := make(chan string, 2) // names of programs that have stopped
	start := func(name string) *coordtest.Client {
		client := server.NewClient(t)
		var running sync.WaitGroup
		running.Go(func() {
			_ = lead(t.Context(), client.Client, func(ctx context.Context) { // returns when the test ends
				leaders <- name
				<-ctx.Done()
				stopped <- name
			})
		})
		t.Cleanup(running.Wait) // t.Context has ended by then; the client has not
		return client
	}

	first := start("first")
	if name := <-leaders; name != "first" {
		t.Fatalf("the leader is %s", name)
	}
	start("second")
	time.Sleep(10 * time.Minute) // on the clock of the bubble: less than a second of real time
	if len(leaders) > 0 {
		t.Fatal("two programs lead")
	}

	first.Partition()
	if name := <-leaders; name != "second" {
		t.Fatalf("the leader is %s", name)
	}
	if len(stopped) == 0 {
		t.Fatal("the first program still leads")
	}
	first.Heal()
	time.Sleep(10 * time.Minute)
	if len(leaders) > 0 {
		t.Fatal("two programs lead")
	}
}
