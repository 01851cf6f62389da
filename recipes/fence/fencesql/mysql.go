package fencesql

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
)

// In MySQL and MariaDB, a row lock is not enough. It lets a transaction go on with a snapshot from before the last holder's writes,
// and in a Galera cluster it counts only on its own node. So each fenced transaction also raises a counter, in a row beside the
// mark. A snapshot with an old count is refused, and Galera lets only one of two concurrent changes commit.
//
// The routine coordd_fence does the same, with the same rows.

func mysql() dialect {
	return dialect{
		lock: lockMySQL,
		update: `UPDATE fence_marks SET cluster = ?, epoch = ?, write_revision = ?, write_attempt = ?, all_revision = ?, all_attempt = ?
WHERE resource = ? AND slot = ?`,
		isMySQL: true,
	}
}

// counterOf returns the resource of the row that counts the transactions of a mark, in all_revision. No token has a #.
func counterOf(resource string) string { return fmt.Sprintf("#%x", sha256.Sum256([]byte(resource))) }

// lockMySQL locks the counter too, after the mark.
func lockMySQL(ctx context.Context, tx *sql.Tx, r *row) error {
	const lock = insertMark + "VALUES (?, ?, ?, ?, ?, ?, ?, ?), ('', 0, 0, '', 0, '', ?, ?) ON DUPLICATE KEY UPDATE epoch = epoch"
	if _, err := tx.ExecContext(ctx, lock, append(r.arguments(), counterOf(r.resource), r.slot)...); err != nil {
		return err
	}
	return r.scan(tx.QueryRowContext(ctx, selectMark+"WHERE resource = ? AND slot = ? FOR UPDATE", r.resource, r.slot))
}

// countMySQL records a transaction whose token has passed the locked row r.
func countMySQL(ctx context.Context, tx *sql.Tx, r row) error {
	_, err := tx.ExecContext(ctx, "UPDATE fence_marks SET all_revision = all_revision + 1 WHERE resource = ? AND slot = ?", counterOf(r.resource), r.slot)
	return err
}
