// Package databases tests recipes/fence/fencesql, the SQL routine coordd_fence, the service recipes/examples/account, and their
// guides: on SQLite, and on servers of PostgreSQL, MySQL, MariaDB and Redis that the tests start.
package databases

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

// database is an empty database.
type database struct {
	*sql.DB
	isMySQL     bool // or MariaDB
	driver, dsn string
	name        string   // on its server
	env         []string // with which other programs find the server
}

func (db database) guard(resource string, slots ...string) *fencesql.Guard {
	if db.isMySQL {
		return fencesql.NewMySQL(db.DB, resource, slots...)
	}
	return fencesql.New(db.DB, resource, slots...)
}

func (db database) createSchema(ctx context.Context) error {
	if db.isMySQL {
		return fencesql.CreateMySQLSchema(ctx, db.DB)
	}
	return fencesql.CreateSchema(ctx, db.DB)
}

// numbered returns the statement with $1, $2 and so on in place of each ?, unless the database is MySQL.
func (db database) numbered(statement string) string {
	for n := 1; !db.isMySQL && strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", fmt.Sprint("$", n), 1)
	}
	return statement
}

func (db database) exec(t *testing.T, statement string) {
	t.Helper()
	if _, err := db.ExecContext(t.Context(), statement); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

// onEach runs test on a fresh database of each kind, with the tables of marks and of writes.
func onEach(t *testing.T, test func(t *testing.T, db database)) {
	t.Run("sqlite", func(t *testing.T) { test(t, prepared(t, openSQLite(t, 60_000))) })
	t.Run("postgres", func(t *testing.T) { test(t, prepared(t, openPostgres(t))) })
	t.Run("mariadb", func(t *testing.T) { test(t, prepared(t, openMySQL(t, mariaDB))) })
	t.Run("mysql", func(t *testing.T) { test(t, prepared(t, openMySQL(t, mySQL))) })
}

// onEachServer runs test on a fresh database of each kind that has stored routines. It has coordd_fence and the table of writes.
func onEachServer(t *testing.T, test func(t *testing.T, db database)) {
	t.Run("postgres", func(t *testing.T) { test(t, prepared(t, withRoutine(t, openPostgres(t)))) })
	onEachMySQL(t, test)
}

func onEachMySQL(t *testing.T, test func(t *testing.T, db database)) {
	t.Run("mariadb", func(t *testing.T) { test(t, prepared(t, withRoutine(t, openMySQL(t, mariaDB)))) })
	t.Run("mysql", func(t *testing.T) { test(t, prepared(t, withRoutine(t, openMySQL(t, mySQL)))) })
}

// withRoutine installs coordd_fence with the command of the guide.
func withRoutine(t *testing.T, db database) database {
	t.Helper()
	command := "coordctl fence schema postgres"
	if db.isMySQL {
		command = "coordctl fence schema mysql"
	}
	db.shell(t, "", strings.Replace(doccode.Find(t, "fencing", command), "shop", db.name, 1))
	return db
}

func openSQLite(t *testing.T, busyTimeoutMillis int) database {
	t.Helper()
	name := filepath.Join(t.TempDir(), "db")
	return open(t, "sqlite", fmt.Sprintf("file:%s?_pragma=journal_mode(WAL)&_pragma=busy_timeout(%d)", name, busyTimeoutMillis))
}

var names atomic.Int64

// newName returns a name for a database or a user.
func newName() string { return fmt.Sprint("test", names.Add(1)) }

func openPostgres(t *testing.T) database {
	t.Helper()
	dir, name := postgres.need(t), newName()
	open(t, "pgx", postgresDSN(dir)).exec(t, "CREATE DATABASE "+name)

	db := open(t, "pgx", postgresDSN(dir)+" dbname="+name)
	db.name, db.env = name, []string{"PGHOST=" + dir, "PGUSER=postgres", "PGDATABASE=" + name}
	return db
}

func openMySQL(t *testing.T, s *server) database {
	t.Helper()
	dir, name := s.need(t), newName()
	open(t, "mysql", mysqlDSN(dir)).exec(t, "CREATE SCHEMA "+name+" CHARACTER SET utf8mb4")

	home := t.TempDir()
	harness.WriteFile(t, home+"/.my.cnf", []byte("[client]\nuser=root\nsocket="+dir+"/socket\n"))
	db := open(t, "mysql", mysqlDSN(dir)+name+"?clientFoundRows=true")
	db.name, db.env = name, []string{"HOME=" + home, "MYSQL_SOCKET=" + dir + "/socket", "MYSQL_DATABASE=" + name}
	return db
}

// with returns another pool of connections to the database. They have one more parameter, in the syntax of the driver.
func (db database) with(t *testing.T, parameter string) database {
	t.Helper()
	separator := " "
	if db.isMySQL {
		separator = "&"
	}
	return db.reopen(t, db.dsn+separator+parameter)
}

// asNewUser returns a pool of a new user, who has only the privileges, such as "SELECT ON writes".
func (db database) asNewUser(t *testing.T, privileges ...string) (pool database, user string) {
	t.Helper()
	user = newName()
	db.exec(t, "CREATE USER "+user)
	for _, privilege := range privileges {
		db.exec(t, "GRANT "+privilege+" TO "+user)
	}

	if db.isMySQL {
		return db.reopen(t, user+strings.TrimPrefix(db.dsn, "root")), user
	}
	return db.with(t, "user="+user), user
}

func (db database) reopen(t *testing.T, dsn string) database {
	t.Helper()
	other := open(t, db.driver, dsn)
	other.name, other.env = db.name, db.env
	return other
}

// number returns the result of a query for one integer.
func (db database) number(t *testing.T, query string) (n int64) {
	t.Helper()
	testenv.Must(t, db.QueryRowContext(t.Context(), query).Scan(&n))
	return n
}

// shell runs a script that must succeed, with our programs in its PATH and the database's server as its default.
func (db database) shell(t *testing.T, dir, script string, env ...string) string {
	t.Helper()
	cmd := harness.Command(t, "/bin/bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = slices.Concat(env, db.env, []string{"PATH=" + testenv.Bin(t) + ":" + os.Getenv("PATH")})
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with its children

	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func open(t *testing.T, driver, dsn string) database {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	return database{DB: db, isMySQL: driver == "mysql", driver: driver, dsn: dsn}
}

// prepared creates the table of marks, and a table that records writes in their order.
func prepared(t *testing.T, db database) database {
	t.Helper()
	for range 2 { // the second call changes nothing
		if err := db.createSchema(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	db.exec(t, `CREATE TABLE writes (seq BIGINT PRIMARY KEY, token TEXT NOT NULL)`)
	return db
}
