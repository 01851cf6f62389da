package fencesql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/coordd/coordd/recipes/fence"
)

// call is a call of Guard.Do that has got its turn.
type call struct {
	guard *Guard
	token fence.Token
	turn  turn

	write      func(*sql.Tx) error // the caller's function
	hasWritten bool                // write was called, so the call must not start again
}

func (c *call) callWrite(tx *sql.Tx) error {
	c.hasWritten = true
	return c.write(tx)
}

// beginner is a *sql.DB or a *sql.Conn.
type beginner interface {
	BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
}

// run admits the token, calls write, and commits, all in one transaction.
func (c *call) run(ctx context.Context, db beginner, options *sql.TxOptions, write func(*sql.Tx) error) (err error) {
	tx, err := db.BeginTx(ctx, options)
	if err != nil {
		return fmt.Errorf("fencesql: begin: %w", err)
	}
	defer func() {
		if failed := tx.Rollback(); failed != nil && !errors.Is(failed, sql.ErrTxDone) { // done after a commit
			err = errors.Join(err, fmt.Errorf("fencesql: roll back: %w", failed))
		}
	}()

	if err := c.turn.withoutLimit(func() error { return c.guard.Admit(ctx, tx, c.token) }); err != nil {
		return err
	}
	if err := write(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("fencesql: commit: %w", err)
	}
	return nil
}

// runPostgres is for SQLite too. Under REPEATABLE READ and SERIALIZABLE, the check fails if another fenced transaction
// commits while this one waits for the row. Each retry follows such a commit, so the loop needs no pause.
func (c *call) runPostgres(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := c.run(ctx, c.guard.db, nil, c.callWrite)
		if c.hasWritten || !isSerializationFailure(err) {
			return err
		}

		// A former holder that keeps writing could win every retry. Under READ COMMITTED, the check gets the row after its
		// wait, and so stops that holder. Once is enough, and more would make the calls of one holder fail each other forever.
		if attempt == 1 {
			readCommitted := &sql.TxOptions{Isolation: sql.LevelReadCommitted}
			if err := c.run(ctx, c.guard.db, readCommitted, writeNothing); err != nil {
				return err
			}
		}
	}
}

// isSerializationFailure recognizes SQLSTATE 40001 in the errors of pgx and lib/pq, without importing either driver.
func isSerializationFailure(err error) bool {
	var failure interface{ SQLState() string }
	return errors.As(err, &failure) && failure.SQLState() == "40001"
}

func writeNothing(*sql.Tx) error { return nil }

// runMySQL is for MariaDB too. Like sql.DB.BeginTx, it skips pooled connections that the server has closed.
func (c *call) runMySQL(ctx context.Context) error {
	for pooled := c.guard.db.Stats().OpenConnections; ; pooled-- {
		err := c.runAndCheckAgain(ctx)
		if c.hasWritten || pooled == 0 || !errors.Is(err, driver.ErrBadConn) {
			return err
		}
	}
}

// runAndCheckAgain repeats the check before it commits, because write may have committed implicitly. While the transaction
// lasts, it holds the row and a second check passes. So if the token is stale by then, the transaction has ended early.
func (c *call) runAndCheckAgain(ctx context.Context) error {
	conn, err := c.guard.db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("fencesql: begin: %w", err)
	}
	defer conn.Close()

	return c.run(ctx, conn, nil, func(tx *sql.Tx) error {
		if err := c.callWrite(tx); err != nil {
			return err
		}
		if !acceptsStatements(conn) {
			return nil // The commit closes the Rows that write has left open, or reports a broken connection.
		}

		err := c.guard.Admit(ctx, tx, c.token)
		if errors.Is(err, fence.ErrStale) {
			return fmt.Errorf("fencesql: a statement such as TRUNCATE ended the transaction early, so later statements were not "+
				"fenced and may have overwritten the next holder's data: %w", err)
		}
		return err
	})
}

// acceptsStatements returns false if the driver says that conn is unusable. go-sql-driver/mysql says so while a result is
// unread, when another statement would break the connection.
func acceptsStatements(conn *sql.Conn) bool {
	valid := true
	err := conn.Raw(func(driverConn any) error {
		if validator, ok := driverConn.(driver.Validator); ok {
			valid = validator.IsValid()
		}
		return nil
	})
	return err == nil && valid
}
