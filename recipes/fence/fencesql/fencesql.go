// Package fencesql fences the rows of a database. A table of marks remembers the highest tokens that were admitted, and
// the transaction that writes also checks the token. It works through database/sql on PostgreSQL, SQLite (3.24 or later),
// MySQL and MariaDB (with InnoDB tables), with any driver. The SQL routine coordd_fence, which "coordctl fence schema"
// prints, uses the same table, so programs in other languages can share a lock with users of this package.
//
// The check locks the mark's row until the transaction ends. So a superseded holder cannot change what the transaction
// reads afterwards, and everything that it wrote before is visible.
//
// A transaction that fails, by a serialization failure or a deadlock (SQLSTATE class 40) or because SQLite was busy, has
// written no data. The driver's error is in the error's chain: run the transaction again. A Galera cluster may refuse a
// superseded holder only in this way, at the commit. SQLite fails as busy at once unless the connections have a busy timeout.
//
// A holder that is paused within its transaction blocks the next one until the database ends that transaction.
// PostgreSQL does so when idle_in_transaction_session_timeout is set, MariaDB after idle_transaction_timeout, MySQL after
// wait_timeout, and SQLite when the process dies. Contexts limit the wait.
//
// After the cluster is restored from a backup, an administrator must update the cluster ID in the table. Deleting a row
// admits superseded holders again until the next token arrives. docs/guides/fencing.md has both procedures.
package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/validity"
)

// Guard keeps the marks of one resource in a database. Any number of processes may use it concurrently.
type Guard struct {
	db      *sql.DB
	dialect dialect
	scope   fence.Scope
}

// New makes a guard of a resource, named as in fence.Fields, and of its slots. Without slots, it admits tokens whose
// slot is "". The database must be PostgreSQL or SQLite, and have the table of CreateSchema.
func New(db *sql.DB, resource string, slots ...string) *Guard {
	return &Guard{db: db, dialect: postgres(), scope: fence.NewScope(resource, slots...)}
}

// NewMySQL is New for MySQL and MariaDB. The database must have MySQLSchema.
func NewMySQL(db *sql.DB, resource string, slots ...string) *Guard {
	return &Guard{db: db, dialect: mysql(), scope: fence.NewScope(resource, slots...)}
}

// Advance raises the mark to t, in its own transaction. When it returns nil, transactions with tokens that t superseded
// have ended, and new ones are refused. A holder calls it before it first reads what it will write. The errors are
// those of Admit. A service does that for its callers by calling Advance from the function of fence.NewConfirmedGuard.
func (g *Guard) Advance(ctx context.Context, t fence.Token) error {
	return g.Do(ctx, t, nil)
}

// Do raises the mark to t, runs write, and commits both or neither: if write fails or panics, the transaction is rolled
// back. Transactions for one slot run one at a time. The errors are those of Admit, of write, and of the commit. If the
// connection breaks during the commit, its outcome is unknown; a repeated Do passes unless t was superseded.
//
// Do calls write at most once. If PostgreSQL reports a serialization failure before that, Do raises the mark in a
// transaction of its own and starts again. The mark then stays raised even if write fails. After a conflict in MySQL or
// MariaDB, it just starts again. If write returns MariaDB's error 1020, a conflict under innodb_snapshot_isolation, Do reports
// SQLSTATE 40001, with the error of write later in the chain.
//
// Concurrent calls with the same token and sql.DB queue inside the process, even if they use different guards. So a
// frozen process delays the next holder by one idle timeout of the database, or by two if a transaction was slow. A
// queued call can take up to twice the database's lock timeout to fail.
//
// In MySQL and MariaDB, TRUNCATE and DDL would end the fence, so the database refuses them in write, and every write after
// them. They still commit the statements before them. Do fails if the transaction has ended early, even if write ignores the error.
// It cannot tell that if write leaves sql.Rows open, because they occupy the connection. Do relies on the session's autocommit
// and access mode, so write must not set them. Nor may it run a transaction of its own, as in a stored procedure: Do then
// fails, but MySQL stores that transaction without a fence.
func (g *Guard) Do(ctx context.Context, t fence.Token, write func(*sql.Tx) error) error {
	turn, err := awaitTurn(ctx, g.db, t)
	if err != nil {
		return fmt.Errorf("fencesql: wait for other transactions with this token: %w", err)
	}
	defer turn.end()

	c := &call{guard: g, token: t, turn: turn, write: write}
	if g.dialect.isMySQL {
		err = c.runMySQL(ctx)
	} else {
		err = c.runPostgres(ctx)
	}

	// If the database has failed the check, the queued calls must not sit through the same timeout one after another.
	isRefused := errors.Is(err, fence.ErrStale) || errors.Is(err, fence.ErrIncomparable)
	if err != nil && !isRefused && !c.hasWritten && ctx.Err() == nil {
		turn.releaseAll()
	}
	return err
}

// Admit raises the mark to t as part of tx, at any isolation level. Read the protected data only afterwards. If an earlier
// statement has fixed a snapshot that lacks a fenced transaction, Admit fails with SQLSTATE 40001. In MySQL and MariaDB,
// the statements after a TRUNCATE or DDL are not fenced; only Do can prevent that.
//
// In MySQL, and in a MariaDB that lacks the variable innodb_snapshot_isolation, Admit counts as a read unless it is the
// first statement. Under REPEATABLE READ, it then fixes the snapshot for the data that the lock does not protect.
//
// If it fails, roll tx back. The error is fence.ErrStale for a stale token, fence.ErrIncomparable for a
// token of another cluster, resource or slot, and the database's for everything else. If ctx comes from the token's own
// hold, as in recipes.WithLock, Admit also fails once that hold is lost or released, with the error of its method Valid.
func (g *Guard) Admit(ctx context.Context, tx *sql.Tx, t fence.Token) error {
	if g.dialect.isMySQL {
		return asRetryable(ctx, tx, g.admitMySQL(ctx, tx, t))
	}
	return g.admit(ctx, tx, t)
}

// admit is Admit for a transaction that has no snapshot yet.
func (g *Guard) admit(ctx context.Context, tx *sql.Tx, t fence.Token) error {
	stored, raised, err := g.compare(ctx, tx, t)
	if err != nil {
		return err
	}
	return g.store(ctx, tx, stored, raised)
}

// compare locks the mark of t's slot, and returns it as it is and as t raises it. It fails if the mark refuses t.
func (g *Guard) compare(ctx context.Context, tx *sql.Tx, t fence.Token) (stored, raised fence.Mark, err error) {
	first, err := g.firstRow(t)
	if err != nil {
		return fence.Mark{}, fence.Mark{}, err
	}

	stored, err = g.lock(ctx, tx, first)
	if err != nil {
		return fence.Mark{}, fence.Mark{}, fmt.Errorf("fencesql: read the mark: %w", err)
	}
	raised, err = stored.Admit(t)
	if err != nil {
		return fence.Mark{}, fence.Mark{}, err
	}

	// A later holder may have read in a transaction that it rolled back, which has left no mark. But a hold that lasts
	// until the mark is locked has no later holder yet, and the next one must wait for this transaction.
	if err := validity.Check(ctx, t); err != nil {
		return fence.Mark{}, fence.Mark{}, fmt.Errorf("fencesql: %w", err)
	}
	return stored, raised, nil
}

// store records a transaction that has passed compare.
func (g *Guard) store(ctx context.Context, tx *sql.Tx, stored, raised fence.Mark) error {
	if g.dialect.isMySQL {
		if err := countMySQL(ctx, tx, rowOf(stored)); err != nil {
			return fmt.Errorf("fencesql: count the transaction: %w", err)
		}
	}
	if rowOf(raised) == rowOf(stored) {
		return nil
	}
	if _, err := tx.ExecContext(ctx, g.dialect.update, rowOf(raised).arguments()...); err != nil {
		return fmt.Errorf("fencesql: raise the mark: %w", err)
	}
	return nil
}

// firstRow returns the row of a slot whose first token is t. It fails if this guard cannot store t.
func (g *Guard) firstRow(t fence.Token) (row, error) {
	if err := g.scope.Covers(t); err != nil {
		return row{}, err
	}
	if epoch := t.Fields().Epoch; epoch > math.MaxInt64 {
		return row{}, fmt.Errorf("fencesql: epoch %d is above what a column holds", epoch)
	}

	first, err := fence.Mark{}.Admit(t)
	if err != nil {
		return row{}, err
	}
	return rowOf(first), nil
}

// lock locks the mark of r's slot until tx ends, and returns it. A slot without a mark gets r.
func (g *Guard) lock(ctx context.Context, tx *sql.Tx, r row) (fence.Mark, error) {
	if err := g.dialect.lock(ctx, tx, &r); err != nil {
		return fence.Mark{}, err
	}
	return r.mark()
}
