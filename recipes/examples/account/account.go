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

// errOutOfOrder refuses a write that its own holder has overtaken.
var errOutOfOrder = errors.New("the request number must be positive, and higher than that of this holder's last write")

// errSharedToken refuses a write of a reader. Readers hold the lock together, so their writes would have no order.
var errSharedToken = errors.New("a write needs the exclusive lock")

// write is a request to set the balance.
type write struct {
	number int64 // rises with each write of one holder; a retry repeats it
	amount int64
}

// account is the balance in the database. The errors of its methods are safe to send to callers.
type account struct {
	db     *sql.DB
	insert string // adds a write and its token, with the placeholders of the driver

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
		a.stored, a.insert = fencesql.NewMySQL(db, lock), `INSERT INTO balances (amount, token, number) VALUES (?, ?, ?)`
	} else {
		a.stored, a.insert = fencesql.New(db, lock), `INSERT INTO balances (amount, token, number) VALUES ($1, $2, $3)`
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
func (a *account) setBalance(ctx context.Context, w write) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()

	token, _ := fence.FromContext(ctx)
	if token.Fields().Mode != fence.Exclusive {
		return errSharedToken
	}

	return publicError(a.stored.Do(ctx, token, func(tx *sql.Tx) error {
		// A token orders holders, but not the requests of one holder. A request that has timed out at a frozen replica can
		// get here after its retry, and after later writes.
		last, err := lastWriteOf(ctx, tx, token)
		switch {
		case err != nil:
			return err
		case w.number < 1:
			return errOutOfOrder
		case w == last:
			return nil // a retry of a write that is already stored
		case w.number <= last.number:
			return errOutOfOrder
		}

		_, err = tx.ExecContext(ctx, a.insert, w.amount, token.String(), w.number)
		return err
	}))
}

// lastWriteOf returns the latest write if it was made with token, and the zero write otherwise.
func lastWriteOf(ctx context.Context, tx *sql.Tx, token fence.Token) (write, error) {
	var last write
	var writer string
	err := tx.QueryRowContext(ctx, `SELECT number, amount, token FROM balances ORDER BY id DESC LIMIT 1`).Scan(&last.number, &last.amount, &writer)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return write{}, err
	}

	if writer != token.String() {
		return write{}, nil
	}
	return last, nil
}

// publicError returns what a caller may learn of err. An error of the database can name its host and user, so it goes to
// the log. The caller gets fence.ErrTryAgain, which becomes 503 in HTTP and UNAVAILABLE in gRPC.
func publicError(err error) error {
	switch {
	case err == nil, errors.Is(err, fence.ErrIncomparable), errors.Is(err, errOutOfOrder):
		return err
	case errors.Is(err, fence.ErrStale):
		return fence.ErrStale // without the new holder's token, which err contains
	}

	log.Print(err)
	return fence.ErrTryAgain
}
