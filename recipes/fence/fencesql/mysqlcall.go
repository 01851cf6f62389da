package fencesql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/recipes/fence"
)

// In MySQL and MariaDB, the caller's function can end the transaction without meaning to: TRUNCATE and DDL commit it, and a conflict
// rolls it back. That unlocks the mark, so Do keeps the connection from committing anything afterwards.

// restoreTimeout limits the wait for a connection to become writable again. It is closed otherwise.
const restoreTimeout = time.Second

// runMySQL is for MariaDB too. Like sql.DB.BeginTx, it skips pooled connections that the server has closed.
func (c *call) runMySQL(ctx context.Context) error {
	for pooled := c.guard.db.Stats().OpenConnections; ; {
		err := c.runOnOneConnection(ctx)
		switch {
		case c.hasWritten:
			return err
		case hasCode(err, codeDeadlock), hasCode(err, codeRecordChanged): // another transaction has won, so the loop needs no pause
		case errors.Is(err, driver.ErrBadConn) && pooled > 0:
			pooled--
		default:
			return err
		}
	}
}

func (c *call) runOnOneConnection(ctx context.Context) error {
	conn, err := c.guard.db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("fencesql: begin: %w", err)
	}
	defer conn.Close()

	if c.write == nil {
		return c.run(ctx, conn, nil, writeNothing)
	}

	s := &session{conn: conn}
	defer s.restoreOrDiscard(ctx)
	return c.run(ctx, conn, nil, func(tx *sql.Tx) error {
		if err := s.confine(ctx, tx); err != nil {
			return fmt.Errorf("fencesql: limit writes to this transaction: %w", err)
		}

		errWrite := c.callWrite(tx)
		if !acceptsStatements(conn) {
			return errWrite // The end of tx closes the Rows that write has left open, or reports a broken connection.
		}
		return c.checkAgain(ctx, tx, s, errWrite)
	})
}

// checkAgain returns the result of the caller's function, or an error if the transaction has ended early.
func (c *call) checkAgain(ctx context.Context, tx *sql.Tx, s *session, errWrite error) error {
	_, errEnded := tx.ExecContext(ctx, "RELEASE SAVEPOINT fencesql")

	// This precedes the commit, after which a proxy may give the server's connection to another client. It also proves that
	// the connection works, so errEnded is the server's answer.
	if err := s.allowWrites(ctx, tx); err != nil {
		return errors.Join(errWrite, fmt.Errorf("fencesql: allow writes again: %w", err))
	}
	if errEnded == nil {
		return errWrite
	}

	s.restore = append(s.restore, "UNLOCK TABLES")

	const ended = "fencesql: the transaction has ended early, and its fence with it. After a deadlock or another conflict, retry. " +
		"TRUNCATE, DDL and LOCK TABLES are refused, even on a temporary table, but they commit the statements before them: " +
		"use DELETE, and change tables outside of Do. Run no BEGIN or COMMIT in Do, not even in a stored procedure"
	cause := errWrite
	if cause == nil {
		cause = errEnded
	}
	if err := c.guard.admit(ctx, tx, c.token); errors.Is(err, fence.ErrStale) {
		cause = errors.Join(cause, err)
	}
	return asRetryable(ctx, tx, fmt.Errorf("%s: %w", ended, cause))
}

// session is a connection whose settings Do changes for one transaction.
type session struct {
	conn    *sql.Conn
	restore []string // the statements that undo the changes, in the order in which they must run
}

// confine makes tx the last transaction of the session that can store anything, and sets a savepoint, which ends with tx.
func (s *session) confine(ctx context.Context, tx *sql.Tx) error {
	// READ ONLY applies from the next transaction on. The database then also refuses the statement that has committed this one.
	s.restore = []string{allowWrites}
	if _, err := tx.ExecContext(ctx, "SET SESSION TRANSACTION READ ONLY"); err != nil {
		return err
	}

	// After a deadlock, the next statement still may write. Without autocommit, Do can roll it back.
	var autocommit bool
	if err := tx.QueryRowContext(ctx, "SELECT @@autocommit").Scan(&autocommit); err != nil {
		return err
	}
	if autocommit {
		s.restore = append(s.restore, "SET autocommit = 1") // which commits, and so must follow the end of tx
		if _, err := tx.ExecContext(ctx, "SET autocommit = 0"); err != nil {
			return err
		}
	}

	_, err := tx.ExecContext(ctx, "SAVEPOINT fencesql")
	return err
}

const allowWrites = "SET SESSION TRANSACTION READ WRITE"

func (s *session) allowWrites(ctx context.Context, tx *sql.Tx) error {
	if _, err := tx.ExecContext(ctx, allowWrites); err != nil {
		return err
	}
	s.restore = s.restore[1:]
	return nil
}

// restoreOrDiscard makes the connection fit for its pool again, or closes it.
func (s *session) restoreOrDiscard(ctx context.Context) {
	discard := func() { _ = s.conn.Raw(func(any) error { return driver.ErrBadConn }) } // Raw returns the same error
	if len(s.restore) == 0 {
		return
	}
	if ctx.Err() != nil { // database/sql rolls back in the background, so the transaction may still be open
		discard()
		return
	}

	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	for _, statement := range s.restore {
		if _, err := s.conn.ExecContext(ctx, statement); err != nil {
			discard()
			return
		}
	}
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
