package play

import (
	"context"
	"encoding/json"
	"os"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

const (
	lockName       = "ledger"
	lockTTLSeconds = 2 // seconds until a paused worker loses the lock
	workTime       = 700 * time.Millisecond
)

// A worker writes its requests to standard output, and reads the answers of the ledger from standard input.
type (
	ledgerRequest struct {
		Token fence.Token
		Write bool // false: read
		Total int  // to write
	}
	ledgerAnswer struct {
		Refused bool
		Total   int
	}
)

// Work runs a worker: a process that takes turns with others on the [Ledger]. While it holds the lock, it reads the
// total, works, and writes the total plus one. It repeats this until ctx ends.
func Work(ctx context.Context, name string, endpoints []string) error {
	client, err := newClient(endpoints...)
	if err != nil {
		return err
	}
	defer client.Close()
	options := recipes.SessionOptions{TTLSeconds: lockTTLSeconds, Identity: name}
	return recipes.Run(ctx, client, &options, func(ctx context.Context, s *recipes.Session) (err error) {
		for lock := recipes.NewMutex(s, lockName, nil); err == nil; {
			err = lock.WithHold(ctx, increment)
		}
		return err
	})
}

// increment increases the total by one. It never checks its lock: a process that is paused just before the write could not.
func increment(_ context.Context, hold *recipes.Hold) error {
	done := time.Now().Add(workTime)
	read, err := ask(ledgerRequest{Token: hold.Token()})
	if err != nil || read.Refused { // after a refusal, the lock is lost
		return err
	}
	time.Sleep(time.Until(done))
	_, err = ask(ledgerRequest{Token: hold.Token(), Write: true, Total: read.Total + 1})
	return err
}

func ask(r ledgerRequest) (answer ledgerAnswer, err error) {
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		return answer, err
	}
	err = json.NewDecoder(os.Stdin).Decode(&answer)
	return answer, err
}
