package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// A program skips a job that already runs elsewhere.
func ExampleMutex_TryLock() {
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

	mutex := recipes.NewMutex(session, "jobs/hourly", nil)
	hold, err := mutex.TryLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	_, err = mutex.TryLock(ctx) // of this program or of another
	if errors.Is(err, recipes.ErrLocked) {
		fmt.Println("it runs elsewhere")
	}
	if err := hold.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// it runs elsewhere
}

// Do releases after the function has returned, never before. It reports a loss even if the function did not fail.
func ExampleMutex_Do() {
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

	mutex := recipes.NewMutex(session, "jobs/daily", nil)
	err = mutex.Do(ctx, func(ctx context.Context, token fence.Token) error {
		fmt.Println("holding", token.Fields().Resource) // stop when ctx ends
		return nil
	})
	fmt.Println(err)
	// It prints:
	// holding /coordd/locks/jobs%2Fdaily
	// <nil>
}

// WithHold passes the hold. With its guard, the store refuses writes of a holder that has lost the lock.
func ExampleMutex_WithHold() {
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

	mutex := recipes.NewMutex(session, "jobs/weekly", nil)
	err = mutex.WithHold(ctx, func(ctx context.Context, hold *recipes.Hold) error {
		resp, err := client.Txn(ctx).If(hold.Guard()).Then(clientv3.OpPut("weekly", "done")).Commit()
		if err == nil && !resp.Succeeded {
			err = errors.New("another one holds the lock")
		}
		return err
	})
	fmt.Println(err)
	// It prints:
	// <nil>
}

// Each host calls RunOnce when the job is due, and one of them runs it.
func ExampleMutex_RunOnce() {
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

	mutex := recipes.NewMutex(session, "jobs/cleanup", nil)
	scheduled := time.Date(2026, 11, 21, 3, 0, 0, 0, time.UTC)
	for range 3 { // hosts
		ran, err := mutex.RunOnce(ctx, scheduled, func(ctx context.Context, hold *recipes.Hold) error {
			return cleanUp(ctx)
		})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("ran here:", ran)
	}
	// It prints:
	// cleaning up
	// ran here: true
	// ran here: false
	// ran here: false
}

func cleanUp(context.Context) error {
	fmt.Println("cleaning up")
	return nil
}

// A writer publishes a configuration and continues to read it. No other writer can come in between.
func ExampleRWMutex() {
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

	config := recipes.NewRWMutex(session, "config", nil)
	writing, err := config.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	reading, err := config.Downgrade(ctx, writing) // the hold for writing has ended
	if err != nil {
		log.Fatal(err)
	}
	beside, err := config.RLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	_, err = config.TryUpgrade(ctx, reading)
	fmt.Println("upgraded beside another reader:", !errors.Is(err, recipes.ErrLocked))
	fmt.Println("still reading:", reading.Valid() == nil)
	if err := errors.Join(beside.Unlock(ctx), reading.Unlock(ctx)); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// upgraded beside another reader: false
	// still reading: true
}

// Three builds run at a time. The limit is in the store and changes while builds run.
func ExampleSemaphore() {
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

	builders := recipes.NewSemaphore(session, "builders", &recipes.SemaphoreOptions{Limit: 3})
	large, err := builders.Acquire(ctx, 2)
	if err != nil {
		log.Fatal(err)
	}
	for token := range large.Tokens() {
		fmt.Println("slot", token.Fields().Slot)
	}
	small, err := builders.Acquire(ctx, 1)
	if err != nil {
		log.Fatal(err)
	}
	_, err = builders.TryAcquire(ctx, 1)
	fmt.Println("full:", errors.Is(err, recipes.ErrLocked))

	if err := builders.SetLimit(ctx, 4); err != nil {
		log.Fatal(err)
	}
	another, err := builders.TryAcquire(ctx, 1)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("slot", another.Token().Fields().Slot)
	if err := errors.Join(large.Unlock(ctx), small.Unlock(ctx), another.Unlock(ctx)); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// slot 0
	// slot 1
	// full: true
	// slot 3
}

// Two accounts are locked together. LockAll cannot deadlock, whatever their order.
func ExampleLockAll() {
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

	from, to := recipes.NewMutex(session, "account/7", nil), recipes.NewMutex(session, "account/3", nil)
	holds, err := recipes.LockAll(ctx, from, to)
	if err != nil {
		log.Fatal(err)
	}
	resp, err := client.Txn(ctx).If(holds.Guards()...).Commit()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("both held:", resp.Succeeded)
	if err := holds.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// both held: true
}

// A waiter sees who holds the lock, since when and why, and asks for its release.
func ExampleSession_AskToRelease() {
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

	mutex := recipes.NewMutex(session, "maintenance", &recipes.MutexOptions{Reason: "reindexing"})
	hold, err := mutex.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}

	places, err := mutex.Places(ctx) // in another program
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(places[0].State, "for", places[0].Holder.Reason)
	if err := session.AskToRelease(ctx, places[0], "an urgent restart"); err != nil {
		log.Fatal(err)
	}

	<-hold.ReleaseAsked() // in the holder, which may ignore it
	fmt.Println("asked for", hold.Asker().Reason)
	if err := hold.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// holding for reindexing
	// asked for an urgent restart
}

// A holder loses its lock without noticing, and the resource refuses its late write.
func ExampleHold_Token() {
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

	mutex := recipes.NewMutex(session, "report", nil)
	paused, err := mutex.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}

	// The service that keeps the report has the guard. Each new holder shows its token there before it reads the report,
	// so that no former holder can change what it has read.
	guard := fence.NewGuard(paused.Token().Fields().Resource)
	if err := guard.Advance(paused.Token()); err != nil {
		log.Fatal(err)
	}

	// The first holder loses the lock, as when its lease runs out in a pause, and a second one takes it.
	if _, err := client.Delete(ctx, paused.Key()); err != nil {
		log.Fatal(err)
	}
	next, err := mutex.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	if err := guard.Advance(next.Token()); err != nil {
		log.Fatal(err)
	}

	// The first holder wakes up, and writes.
	err = guard.Do(paused.Token(), func() error { panic("not reached") })
	fmt.Println("refused:", errors.Is(err, fence.ErrStale))
	if err := next.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// It prints:
	// refused: true
}
