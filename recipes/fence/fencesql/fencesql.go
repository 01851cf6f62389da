// Package fencesql fences the rows of a database. A table of marks remembers the highest tokens that were admitted, and
// the transaction that writes also checks the token. It works through database/sql on PostgreSQL, SQLite (3.24 or later),
// MySQL and MariaDB (with InnoDB tables), with any driver.
//
// The check locks the mark's row until the transaction ends. So a superseded holder cannot change what the transaction
// reads afterwards, and everything that it wrote before is visible. Make the check the first statement.
//
// A transaction that fails, by a serialization failure or a deadlock (SQLSTATE class 40) or because SQLite was busy, has
// written neither mark nor data. The driver's error is in the error's chain: run the transaction again. SQLite fails as
// busy at once unless the connections have a busy timeout.
//
// A holder that is paused within its transaction blocks the next one until the database ends that transaction.
// PostgreSQL does so when idle_in_transaction_session_timeout is set, MySQL and MariaDB after wait_timeout, SQLite when the
// process dies. Contexts limit the wait.
//
// An administrator may delete a row of the table to accept the tokens of another cluster, or to undo a made-up token.
// Until the next token arrives, superseded holders are admitted again.
package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"

	"github.com/coordd/coordd/recipes/fence"
)

// Guard keeps the marks of one resource in a database. Any number of processes may use it concurrently.
type Guard struct {
	db      *sql.DB
	dialect dialect
	scope   fence.Scope
}

// New makes a guard of a resource, named as in fence.Fields, and of its slots. Without slots, it admits tokens whose
// slot is "". The database must be PostgreSQL or SQLite, and have Schema.
func New(db *sql.DB, resource string, slots ...string) *Guard {
	return &Guard{db: db, dialect: postgres(), scope: fence.NewScope(resource, slots...)}
}

// NewMySQL is New for MySQL and MariaDB. The database must have MySQLSchema.
func NewMySQL(db *sql.DB, resource string, slots ...string) *Guard {
	return &Guard{db: db, dialect: mysql(), scope: fence.NewScope(resource, slots...)}
}

// Advance raises the mark to t, in its own transaction. When it returns nil, transactions with tokens that t superseded
// have ended, and new ones are refused. A holder calls it before it first reads what it will write. The errors are
// those of Admit.
func (g *Guard) Advance(ctx context.Context, t fence.Token) error {
	return g.Do(ctx, t, func(*sql.Tx) error { return nil })
}

// Do raises the mark to t, runs write, and commits both or neither: if write fails or panics, the transaction is rolled
// back. Transactions for one slot run one at a time. The errors are those of Admit, of write, and of the commit. If the
// connection breaks during the commit, its outcome is unknown; a repeated Do passes unless t was superseded.
func (g *Guard) Do(ctx context.Context, t fence.Token, write func(*sql.Tx) error) (err error) {
	tx, err := g.db.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("fencesql: begin: %w", err)
	}
	defer func() {
		if failed := tx.Rollback(); failed != nil && !errors.Is(failed, sql.ErrTxDone) { // done after a commit
			err = errors.Join(err, fmt.Errorf("fencesql: roll back: %w", failed))
		}
	}()
	if err := g.Admit(ctx, tx, t); err != nil {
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

// Admit raises the mark to t as part of tx. It should be the first statement of tx; any isolation level is sufficient.
// If it fails, roll tx back. The error is fence.ErrStale for a stale token, fence.ErrIncomparable for a
// token of another cluster, resource or slot, and the database's for everything else.
func (g *Guard) Admit(ctx context.Context, tx *sql.Tx, t fence.Token) error {
	if err := g.scope.Covers(t); err != nil {
		return err
	}
	if epoch := t.Fields().Epoch; epoch > math.MaxInt64 {
		return fmt.Errorf("fencesql: epoch %d is above what a column holds", epoch)
	}
	stored, err := g.lock(ctx, tx, t)
	if err != nil {
		return fmt.Errorf("fencesql: read the mark: %w", err)
	}
	raised, err := stored.Admit(t)
	if err != nil || rowOf(raised) == rowOf(stored) {
		return err
	}
	if _, err := tx.ExecContext(ctx, g.dialect.update, rowOf(raised).arguments()...); err != nil {
		return fmt.Errorf("fencesql: raise the mark: %w", err)
	}
	return nil
}

// lock locks the mark of t's slot until tx ends, and returns it. A slot without a mark gets t as its first token.
func (g *Guard) lock(ctx context.Context, tx *sql.Tx, t fence.Token) (fence.Mark, error) {
	first, err := fence.Mark{}.Admit(t)
	if err != nil {
		return fence.Mark{}, err
	}
	r := rowOf(first)
	if _, err := tx.ExecContext(ctx, g.dialect.lock, r.arguments()...); err != nil {
		return fence.Mark{}, err
	}
	err = tx.QueryRowContext(ctx, g.dialect.read, r.resource, r.slot).
		Scan(&r.cluster, &r.epoch, &r.write.revision, &r.write.attempt, &r.all.revision, &r.all.attempt)
	if err != nil {
		return fence.Mark{}, err
	}
	return r.mark()
}
