package fencesql

import (
	"context"
	"database/sql"
	"fmt"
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

// CreateSchema executes Schema. Several programs may call it at the same moment.
func CreateSchema(ctx context.Context, db *sql.DB) error { return createTable(ctx, db, Schema) }

// CreateMySQLSchema executes MySQLSchema. Several programs may call it at the same moment.
func CreateMySQLSchema(ctx context.Context, db *sql.DB) error {
	return createTable(ctx, db, MySQLSchema)
}

func createTable(ctx context.Context, db *sql.DB, schema string) error {
	_, err := db.ExecContext(ctx, schema)
	if err != nil {
		// In PostgreSQL, IF NOT EXISTS does not see a table that another transaction is creating. The statement then fails
		// when that transaction has committed, so the table exists now.
		_, err = db.ExecContext(ctx, schema)
	}
	if err != nil {
		return fmt.Errorf("fencesql: create the table of marks: %w", err)
	}
	return nil
}

// dialect has the statements of a database. lock and update take row.arguments, read takes the resource and the slot.
type dialect struct {
	lock   string // inserts the row if there is none, and locks it in either case
	read   string // reads the newest version of the locked row, whatever the transaction's snapshot has
	update string
}

const (
	markColumns = "cluster, epoch, write_revision, write_attempt, all_revision, all_attempt"
	insertMark  = "INSERT INTO fence_marks (" + markColumns + ", resource, slot) "
	selectMark  = "SELECT " + markColumns + " FROM fence_marks "
)

// postgres is for SQLite too. That takes $1 for a name, and numbers names as they appear, so they appear in order. In both,
// lock fails if the transaction's snapshot has an outdated row.
func postgres() dialect {
	return dialect{
		lock: insertMark + "VALUES ($1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT (resource, slot) DO UPDATE SET epoch = fence_marks.epoch",
		read: selectMark + "WHERE resource = $1 AND slot = $2",
		update: `UPDATE fence_marks SET cluster = $1, epoch = $2, write_revision = $3, write_attempt = $4, all_revision = $5, all_attempt = $6
WHERE resource = $7 AND slot = $8`,
	}
}

func mysql() dialect {
	return dialect{
		lock: insertMark + "VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE epoch = epoch",
		read: selectMark + "WHERE resource = ? AND slot = ? FOR UPDATE",
		update: `UPDATE fence_marks SET cluster = ?, epoch = ?, write_revision = ?, write_attempt = ?, all_revision = ?, all_attempt = ?
WHERE resource = ? AND slot = ?`,
	}
}
