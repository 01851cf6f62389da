// Package fencesql fences the rows of a database. A table of marks remembers the highest tokens that were admitted, and
// the transaction that writes also checks the token. It works through database/sql on PostgreSQL and on SQLite (3.24 or
// later), with any driver.
//
// The check is one statement: it inserts or raises the mark, or it changes no row and the token is refused. It locks
// the mark's row until the transaction ends. So a superseded holder cannot change what the transaction reads
// afterwards, and everything that it wrote before is visible. Make the check the first statement.
//
// A transaction that fails, by a serialization failure (SQLSTATE class 40) or because SQLite was busy, has written
// neither mark nor data. The driver's error is in the error's chain: run the transaction again. SQLite fails as busy at
// once unless the connections have a busy timeout.
//
// A holder that is paused within its transaction blocks the next one until the database ends that transaction.
// PostgreSQL does so when idle_in_transaction_session_timeout is set, SQLite when the process dies. Contexts limit the
// wait.
//
// An administrator may delete a row of the table to accept the tokens of another cluster, and for no other reason:
// without the row, superseded holders are admitted again.
package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/coordd/coordd/recipes/fence"
)

// Schema creates the table of marks if it does not exist.
const Schema = `CREATE TABLE IF NOT EXISTS fence_marks (
	resource       TEXT   NOT NULL,
	slot           TEXT   NOT NULL,
	cluster        TEXT   NOT NULL, -- 16 hexadecimal digits
	epoch          BIGINT NOT NULL,
	write_revision BIGINT NOT NULL, -- the highest exclusive token's, 0 if there was none
	write_attempt  TEXT   NOT NULL,
	all_revision   BIGINT NOT NULL, -- the highest token's
	all_attempt    TEXT   NOT NULL,
	PRIMARY KEY (resource, slot)
)`

// CreateSchema executes Schema. Several programs may call it at the same moment.
func CreateSchema(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, Schema)
	if err != nil {
		// In PostgreSQL, IF NOT EXISTS does not see a table that another transaction is creating. The statement then fails
		// when that transaction has committed, so the table exists now.
		_, err = db.ExecContext(ctx, Schema)
	}
	if err != nil {
		return fmt.Errorf("fencesql: create the table of marks: %w", err)
	}
	return nil
}

// The rule of fence.Mark, in SQL. A shared token has the write_revision 0. The parameters appear in the order of their
// numbers, because SQLite takes $1 for a name and numbers names as they appear.
const (
	admit = `INSERT INTO fence_marks AS m
	(resource, slot, cluster, epoch, write_revision, write_attempt, all_revision, all_attempt)
	VALUES ($1, $2, $3, $4, $5, $6, $7, $8)
ON CONFLICT (resource, slot) DO UPDATE SET
	epoch = excluded.epoch,
	write_revision = CASE WHEN excluded.epoch > m.epoch OR excluded.write_revision > 0
		THEN excluded.write_revision ELSE m.write_revision END,
	write_attempt = CASE WHEN excluded.epoch > m.epoch OR excluded.write_revision > 0
		THEN excluded.write_attempt ELSE m.write_attempt END,
	all_revision = CASE WHEN excluded.epoch > m.epoch OR excluded.all_revision > m.all_revision
		THEN excluded.all_revision ELSE m.all_revision END,
	all_attempt = CASE WHEN excluded.epoch > m.epoch OR excluded.all_revision > m.all_revision
		THEN excluded.all_attempt ELSE m.all_attempt END
WHERE m.cluster = excluded.cluster AND (excluded.epoch > m.epoch OR excluded.epoch = m.epoch AND (
	excluded.all_revision > m.all_revision OR
	excluded.all_revision = m.all_revision AND excluded.all_attempt = m.all_attempt OR
	excluded.all_revision < m.all_revision AND excluded.write_revision = 0 AND (excluded.all_revision > m.write_revision OR
		excluded.all_revision = m.write_revision AND excluded.all_attempt = m.write_attempt)))`

	selectMark = `SELECT cluster, epoch, write_revision, write_attempt, all_revision, all_attempt
FROM fence_marks WHERE resource = $1 AND slot = $2`
)

// Guard keeps the marks of one resource in a database. Any number of processes may use it concurrently.
type Guard struct {
	db    *sql.DB
	scope fence.Scope
}

// New makes a guard of a resource, named as in fence.Fields, and of its slots. Without slots, it admits tokens whose
// slot is "". The database must have Schema.
func New(db *sql.DB, resource string, slots ...string) *Guard {
	return &Guard{db: db, scope: fence.NewScope(resource, slots...)}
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
	f := t.Fields()
	if f.Epoch > math.MaxInt64 {
		return fmt.Errorf("fencesql: epoch %d is above what a column holds", f.Epoch)
	}
	var write acquisition
	if f.Mode == fence.Exclusive {
		write = acquisition{f.Revision, t.Attempt()}
	}
	result, err := tx.ExecContext(ctx, admit,
		f.Resource, f.Slot, fmt.Sprintf("%016x", f.Cluster), int64(f.Epoch), write.revision, write.attempt, f.Revision, t.Attempt())
	if err != nil {
		return fmt.Errorf("fencesql: raise the mark: %w", err)
	}
	switch rows, err := result.RowsAffected(); {
	case err != nil:
		return fmt.Errorf("fencesql: raise the mark: %w", err)
	case rows == 0:
		return refusal(ctx, tx, t)
	}
	return nil
}

// refusal returns why the statement changed no row. The row is locked, so it has not changed since.
func refusal(ctx context.Context, tx *sql.Tx, t fence.Token) error {
	mark, err := readMark(ctx, tx, t.Fields())
	if err != nil {
		return fmt.Errorf("fencesql: the mark that refused %s: %w", t, err)
	}
	if _, err := mark.Admit(t); err != nil {
		return err
	}
	return &fence.StaleError{Token: t, Mark: mark} // whatever the row says, the statement did not raise it
}

// readMark reads the mark of the slot of f. The highest token is exclusive if it is the last exclusive one, and shared
// otherwise. Of each key, the row has only what follows the last slash.
func readMark(ctx context.Context, tx *sql.Tx, f fence.Fields) (fence.Mark, error) {
	var clusterText string
	var epoch int64
	var write, all acquisition
	row := tx.QueryRowContext(ctx, selectMark, f.Resource, f.Slot)
	if err := row.Scan(&clusterText, &epoch, &write.revision, &write.attempt, &all.revision, &all.attempt); err != nil {
		return fence.Mark{}, err
	}
	id, errCluster := strconv.ParseUint(clusterText, 16, 64)
	f.Cluster, f.Epoch = id, uint64(epoch)
	highest := fence.Shared
	if all == write {
		highest = fence.Exclusive
	}
	writeToken, errWrite := tokenOf(f, fence.Exclusive, write)
	allToken, errAll := tokenOf(f, highest, all)
	if err := errors.Join(errCluster, errWrite, errAll); err != nil {
		return fence.Mark{}, err
	}
	return fence.NewMark(writeToken, allToken)
}

// acquisition is what a row stores of a token; 0 and "" mean no token.
type acquisition struct {
	revision int64
	attempt  string
}

func tokenOf(f fence.Fields, mode fence.Mode, a acquisition) (fence.Token, error) {
	if a == (acquisition{}) {
		return fence.Token{}, nil
	}
	f.Mode, f.Revision, f.Key = mode, a.revision, a.attempt
	return fence.New(f)
}
