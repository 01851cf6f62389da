package fencesql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
)

// The numbers with which MySQL and MariaDB report a conflict between transactions.
const (
	codeDeadlock      = 1213 // SQLSTATE 40001; also a conflict between Galera's nodes
	codeRecordChanged = 1020 // SQLSTATE HY000; a row is newer than the snapshot, under MariaDB's innodb_snapshot_isolation
)

// hasCode recognizes an error of go-sql-driver/mysql, whose type has no method that tells its number.
func hasCode(err error, code int) bool {
	return err != nil && strings.Contains(err.Error(), fmt.Sprint("Error ", code))
}

// asRetryable puts the driver's error for a deadlock, on which programs already retry, before an error that means an old
// snapshot. Only the server can make the driver's error. Other errors are returned unchanged.
func asRetryable(ctx context.Context, tx *sql.Tx, err error) error {
	const signal = "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213, MESSAGE_TEXT = 'old snapshot: roll back, and retry the transaction'"

	isOld := errors.Is(err, errOldSnapshot) || hasCode(err, codeRecordChanged)
	if !isOld {
		return err
	}

	if _, signaled := tx.ExecContext(ctx, signal); signaled != nil {
		return fmt.Errorf("fencesql: %w: %w", signaled, err)
	}
	return err
}
