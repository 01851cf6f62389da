package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/coordd/coordd/recipes/fence"
)

// In MySQL and MariaDB, a read before Admit may have fixed a snapshot that lacks a fenced transaction. The counter reveals that.
// The mark is checked too, because programs of earlier releases change only the mark.

var errOldSnapshot = errors.New("the fence was not the first statement, and the snapshot has missed a fenced write")

// admitMySQL is admit for a transaction that may have a snapshot. A stale token needs no retry, so that error comes first.
func (g *Guard) admitMySQL(ctx context.Context, tx *sql.Tx, t fence.Token) error {
	first, err := g.firstRow(t)
	if err != nil {
		return err
	}

	// The answer is not cached, because the connections of a pool can reach servers of different versions.
	var name, value string
	err = tx.QueryRowContext(ctx, "SHOW VARIABLES LIKE 'innodb_snapshot_isolation'").Scan(&name, &value)
	switch {
	case err == nil:
		return g.admitWithServerCheck(ctx, tx, t, first)
	case errors.Is(err, sql.ErrNoRows):
		return g.admitWithDoubleRead(ctx, tx, t, first)
	default:
		return fmt.Errorf("fencesql: look for innodb_snapshot_isolation: %w", err)
	}
}

// admitWithServerCheck lets MariaDB check the snapshot, which makes none if tx has none.
func (g *Guard) admitWithServerCheck(ctx context.Context, tx *sql.Tx, t fence.Token, first row) error {
	// This is a SELECT so that it never reaches a replica, which may lack the variable. It is a join because a list of keys would
	// also lock the rows of other locks.
	const check = `SET STATEMENT innodb_snapshot_isolation = ON FOR
SELECT 1 FROM fence_marks mark JOIN fence_marks counter USING (slot)
WHERE mark.resource = ? AND counter.resource = ? AND slot = ? FOR UPDATE`

	// The check follows the wait for the rows. Under SERIALIZABLE, it would otherwise fail every transaction that has to wait.
	stored, raised, err := g.compare(ctx, tx, t)
	if err != nil {
		return err
	}

	var found int
	if err := tx.QueryRowContext(ctx, check, first.resource, counterOf(first.resource), first.slot).Scan(&found); err != nil {
		return fmt.Errorf("fencesql: check the snapshot: %w", err)
	}
	return g.store(ctx, tx, stored, raised)
}

// admitWithDoubleRead is for MySQL, and for a MariaDB without innodb_snapshot_isolation.
func (g *Guard) admitWithDoubleRead(ctx context.Context, tx *sql.Tx, t fence.Token, first row) error {
	isOld, err := hasOldSnapshot(ctx, tx, first)
	if err != nil {
		return fmt.Errorf("fencesql: check the snapshot: %w", err)
	}

	stored, raised, err := g.compare(ctx, tx, t)
	if err != nil {
		return err
	}
	if isOld {
		return errOldSnapshot
	}
	return g.store(ctx, tx, stored, raised)
}

// hasOldSnapshot reads the mark and its counter from the snapshot of tx and under a lock, and reports whether they differ.
// If tx has used a table but has no snapshot yet, this fixes one. first is the row of a lock that has no mark yet.
func hasOldSnapshot(ctx context.Context, tx *sql.Tx, first row) (bool, error) {
	if _, err := tx.ExecContext(ctx, "SAVEPOINT fencesql_snapshot"); err != nil {
		return false, err
	}
	visible, err := readSnapshot(ctx, tx, first)
	if err != nil {
		return false, err
	}

	locked := first
	if err := lockMySQL(ctx, tx, &locked); err != nil {
		return false, err
	}
	newest, err := readRows(ctx, tx, first, " FOR UPDATE")
	if err != nil || visible == newest {
		return false, err
	}

	// Another transaction may have committed during the wait for the lock. Only a fixed snapshot still differs now.
	visible, err = readSnapshot(ctx, tx, first)
	return visible != newest, err
}

// readSnapshot is readRows for the snapshot of tx. If the caller has used no table, the rollback discards the snapshot that this
// read makes. The caller may yet wait for a row lock, and must then see what was committed meanwhile.
func readSnapshot(ctx context.Context, tx *sql.Tx, first row) ([2]row, error) {
	rows, err := readRows(ctx, tx, first, "")
	if err != nil {
		return rows, err
	}

	_, err = tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT fencesql_snapshot")
	return rows, err
}

// readRows reads a mark and its counter. A missing row counts as the one that lockMySQL inserts.
func readRows(ctx context.Context, tx *sql.Tx, first row, lockClause string) ([2]row, error) {
	rows := [2]row{first, {resource: counterOf(first.resource), slot: first.slot}}
	for i := range rows {
		r := &rows[i]
		err := r.scan(tx.QueryRowContext(ctx, selectMark+"WHERE resource = ? AND slot = ?"+lockClause, r.resource, r.slot))
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return rows, err
		}
	}
	return rows, nil
}
