package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

// lock is the name that tokens have for the lock "account".
const lock = "/coordd/locks/account"

// databaseTimeout turns a database that hangs into an answer. It is longer than the idle timeout of the database, which a
// new holder may have to wait for.
const databaseTimeout = 15 * time.Second

// account is the balance in the database. The errors of its methods are safe to send to callers.
type account struct {
	db     *sql.DB
	insert string // adds a balance and its token, with the placeholders of the driver

	stored *fencesql.Guard // the mark in the database, which all replicas share
	guard  *fence.Guard    // the mark that this replica has seen, for the middleware
}

func openAccount(driver, dataSource string) (*account, error) {
	db, err := sql.Open(driver, dataSource)
	if err != nil {
		return nil, fmt.Errorf("check -driver and ACCOUNT_DATABASE: %w", err)
	}
	db.SetMaxOpenConns(10)

	a := &account{db: db}
	if driver == "mysql" {
		a.stored, a.insert = fencesql.NewMySQL(db, lock), `INSERT INTO balances (amount, token) VALUES (?, ?)`
	} else {
		a.stored, a.insert = fencesql.New(db, lock), `INSERT INTO balances (amount, token) VALUES ($1, $2)`
	}
	a.guard = fence.NewConfirmedGuard(a.advance, lock)
	return a, nil
}

// advance raises the mark in the database. The guard calls it before a handler sees the token of a new holder. From then on,
// the former holder cannot write through any replica, so what the new holder reads stays current.
func (a *account) advance(ctx context.Context, token fence.Token) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()

	return publicError(a.stored.Advance(ctx, token))
}

// balance returns the latest balance, or 0 if there is none. It must read from the primary, because a standby may lag.
func (a *account) balance(ctx context.Context) (amount int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()

	err = a.db.QueryRowContext(ctx, `SELECT amount FROM balances ORDER BY id DESC LIMIT 1`).Scan(&amount)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return amount, publicError(err)
}

// setBalance stores a balance with the token that the middleware has put into ctx. It checks that token again in the
// transaction, because another replica may have admitted a new holder.
func (a *account) setBalance(ctx context.Context, amount int64) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()

	token, _ := fence.FromContext(ctx) // Do refuses the zero token
	return publicError(a.stored.Do(ctx, token, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, a.insert, amount, token.String())
		return err
	}))
}

// publicError returns what a caller may learn of err. An error of the database can name its host and user, so it goes to
// the log. The caller gets fence.ErrTryAgain, which becomes 503 in HTTP and UNAVAILABLE in gRPC.
func publicError(err error) error {
	switch {
	case err == nil, errors.Is(err, fence.ErrIncomparable):
		return err
	case errors.Is(err, fence.ErrStale):
		return fence.ErrStale // without the new holder's token, which err contains
	}

	log.Print(err)
	return fence.ErrTryAgain
}
