package fencehttp_test

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"net/http"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

// A service keeps a report in PostgreSQL, and may run in any number of replicas. It needs a database driver, and
// authentication in front. recipes/examples/account is a complete service of this kind, which also keeps the writes of one
// holder in order.
func Example_replicas() {
	const lock = "/coordd/locks/report"
	db, err := sql.Open("pgx", "dbname=reports")
	if err != nil {
		log.Fatal(err)
	}
	stored := fencesql.New(db, lock)

	// public hides the errors of the database, which can name its host and user.
	public := func(err error) error {
		switch {
		case err == nil, errors.Is(err, fence.ErrIncomparable):
			return err
		case errors.Is(err, fence.ErrStale):
			return fence.ErrStale
		}
		log.Print(err)
		return fence.ErrTryAgain
	}

	// Before a handler sees the token of a new holder, even for a read, the mark in the database rises for all replicas.
	guard := fence.NewConfirmedGuard(func(ctx context.Context, token fence.Token) error {
		return public(stored.Advance(ctx, token))
	}, lock)

	// This replica may not have seen the new holder yet, so every write checks the stored mark.
	http.Handle("POST /publish", fencehttp.Handler(guard, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, _ := fence.FromContext(r.Context())
		err := public(stored.Do(r.Context(), token, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(r.Context(), `UPDATE report SET published = true`)
			return err
		}))
		if err != nil {
			http.Error(w, err.Error(), fencehttp.Status(err))
		}
	})))
}
