// Command outbox is one of several workers that share an outbox in PostgreSQL: see docs/guides/shards.md.
//
// The rows are split into shards by their customer, so one worker at a time handles the rows of a customer. A worker
// handles a row by moving it to the table sent. It records the sort key of its token there, which can be compared as text.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencesql"
	_ "github.com/jackc/pgx/v5/stdlib"
)

const shards = 10

const send = `
	WITH batch AS (
		DELETE FROM outbox
		WHERE id IN (SELECT id FROM outbox WHERE customer % $1 = $2 ORDER BY id LIMIT 100)
		RETURNING id
	)
	INSERT INTO sent (id, shard, token) SELECT id, $2, $3 FROM batch ORDER BY id`

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: outbox NAME")
	}
	name := os.Args[1]
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// Without the timeout, a worker that is frozen within a transaction would block the next owner.
	db, err := sql.Open("pgx", "idle_in_transaction_session_timeout=5s")
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(10)
	db.SetMaxIdleConns(10)
	if err := fencesql.CreateSchema(ctx, db); err != nil {
		log.Fatal(err)
	}

	client, err := recipes.Connect(ctx, "") // with $COORDD_CREDENTIALS, or to 127.0.0.1:2379
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	work := func(ctx context.Context, shard int, token fence.Token) error {
		log.Printf("%s starts shard %d", name, shard)
		defer log.Printf("%s stops shard %d", name, shard)

		// The guard keeps the highest token of each shard's lock in the table fence_marks.
		guard := fencesql.New(db, token.Fields().Resource)
		for {
			// PostgreSQL runs this transaction only if it has seen no later token of the shard.
			err := guard.Do(ctx, token, func(tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, send, shards, shard, token.SortKey())
				return err
			})
			if err != nil {
				return err
			}

			select {
			case <-time.After(200 * time.Millisecond):
			case <-ctx.Done():
				return nil
			}
		}
	}
	locker := recipes.Locker{Identity: name, RetryFailedShards: true}
	err = locker.Share(ctx, client, "mail", shards, work)
	if ctx.Err() == nil { // otherwise a signal has stopped the worker
		log.Fatal(err)
	}
}
