package fencesql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
)

// Schema creates the table of marks in PostgreSQL or SQLite, if it does not exist.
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

// MySQLSchema is Schema for MySQL and MariaDB. Names are binary, because the default collations ignore case.
const MySQLSchema = `CREATE TABLE IF NOT EXISTS fence_marks (
	resource       VARBINARY(90) NOT NULL,
	slot           VARBINARY(48) NOT NULL,
	cluster        VARBINARY(16) NOT NULL,
	epoch          BIGINT        NOT NULL,
	write_revision BIGINT        NOT NULL,
	write_attempt  VARBINARY(52) NOT NULL,
	all_revision   BIGINT        NOT NULL,
	all_attempt    VARBINARY(52) NOT NULL,
	PRIMARY KEY (resource, slot)
) ENGINE = InnoDB`

// CreateSchema executes Schema. Several programs may call it at the same moment. If the table exists, the caller needs no
// privilege to create tables.
func CreateSchema(ctx context.Context, db *sql.DB) error { return createTable(ctx, db, Schema) }

// CreateMySQLSchema is CreateSchema for MySQLSchema.
func CreateMySQLSchema(ctx context.Context, db *sql.DB) error {
	return createTable(ctx, db, MySQLSchema)
}

func createTable(ctx context.Context, db *sql.DB, schema string) error {
	_, errCreate := db.ExecContext(ctx, schema)
	if errCreate == nil {
		return nil
	}

	// IF NOT EXISTS can fail although the table exists: for a user without the CREATE privilege, and in PostgreSQL after it
	// has waited for another transaction that created the table.
	if _, err := db.ExecContext(ctx, selectMark+"WHERE 1 = 0"); err != nil {
		return fmt.Errorf("fencesql: create the table of marks: %w; read the table: %w", errCreate, err)
	}
	return nil
}

// dialect has what differs between databases.
type dialect struct {
	// lock inserts r if its slot has no row, and locks the row in either case. It then reads the newest version of the row
	// into r, whatever the transaction's snapshot has.
	lock func(ctx context.Context, tx *sql.Tx, r *row) error
	// update is the statement that changes the locked row. It takes row.arguments.
	update string
	// commitsImplicitly is true if a statement such as TRUNCATE commits the transaction, which unlocks the row.
	commitsImplicitly bool
}

const (
	markColumns = "cluster, epoch, write_revision, write_attempt, all_revision, all_attempt"
	insertMark  = "INSERT INTO fence_marks (" + markColumns + ", resource, slot) "
	selectMark  = "SELECT " + markColumns + " FROM fence_marks "

	// SQLite takes $1 for a name, and numbers names as they appear, so they must appear in order.
	upsertMark = insertMark + "VALUES ($1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT (resource, slot) DO UPDATE SET "
)

// postgres is for SQLite too. In both, lock fails if the transaction's snapshot has an outdated row.
//
// The statements reach the row only through ON CONFLICT. PostgreSQL runs a SELECT or an UPDATE on a small table as a scan
// of all rows, so under SERIALIZABLE the transactions of different locks would make each other fail.
func postgres() dialect {
	return dialect{
		lock: lockPostgres,
		update: upsertMark + `cluster = excluded.cluster, epoch = excluded.epoch,
write_revision = excluded.write_revision, write_attempt = excluded.write_attempt,
all_revision = excluded.all_revision, all_attempt = excluded.all_attempt`,
	}
}

func lockPostgres(ctx context.Context, tx *sql.Tx, r *row) error {
	const lock = upsertMark + "epoch = fence_marks.epoch"

	err := r.scan(tx.QueryRowContext(ctx, lock+" RETURNING "+markColumns, r.arguments()...))
	if lacksReturning(err) {
		return lockThenRead(ctx, tx, r, lock, selectMark+"WHERE resource = $1 AND slot = $2")
	}
	return err
}

// lacksReturning reports whether err is from SQLite before 3.35, which has no RETURNING. SQLite has no error code for a
// syntax error, and the error does not end the transaction.
func lacksReturning(err error) bool {
	return err != nil && strings.Contains(err.Error(), `near "RETURNING": syntax error`)
}

func mysql() dialect {
	return dialect{
		lock: lockMySQL,
		update: `UPDATE fence_marks SET cluster = ?, epoch = ?, write_revision = ?, write_attempt = ?, all_revision = ?, all_attempt = ?
WHERE resource = ? AND slot = ?`,
		commitsImplicitly: true,
	}
}

func lockMySQL(ctx context.Context, tx *sql.Tx, r *row) error {
	const lock = insertMark + "VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE epoch = epoch"
	return lockThenRead(ctx, tx, r, lock, selectMark+"WHERE resource = ? AND slot = ? FOR UPDATE")
}

// lockThenRead implements dialect.lock with two statements. lock takes row.arguments, and read takes the resource and the slot.
func lockThenRead(ctx context.Context, tx *sql.Tx, r *row, lock, read string) error {
	if _, err := tx.ExecContext(ctx, lock, r.arguments()...); err != nil {
		return err
	}
	return r.scan(tx.QueryRowContext(ctx, read, r.resource, r.slot))
}
