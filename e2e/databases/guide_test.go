package databases

import (
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

// pgxProgram surrounds the snippet for pgx.
const pgxProgram = `package main

import (
	"context"
	"log"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	ctx := context.Background()
	client, errStore := recipes.Connect(ctx, "")
	pool, errDatabase := pgxpool.New(ctx, "")
	if errStore != nil || errDatabase != nil {
		log.Fatal(errStore, errDatabase)
	}
	err := recipes.WithLock(ctx, client, "billing", func(ctx context.Context, token fence.Token) error {
		%s
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
`

// nodeProgram surrounds the snippets for Node.
const nodeProgram = `import { Client, fenceTransaction } from "coordd";
import newKnex from "knex";
import pg from "pg";

const client = new Client(), pool = new pg.Pool({ allowExitOnIdle: true });
const knex = newKnex({ client: "pg", connection: {} });
try {
	%s
} catch (error) {
	console.log("caught:", error.name, error.message);
	process.exitCode = 1;
}
await knex.destroy();
`

// djangoProgram sends one request to the example's view, in a project that has ATOMIC_REQUESTS.
const djangoProgram = `import os

import coordd
import django
from django.conf import settings
from django.db import connection, models, transaction
from django.http import HttpResponse
from django.test import Client
from django.urls import path

database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "ATOMIC_REQUESTS": True}
settings.configure(DATABASES={"default": database}, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], SECRET_KEY="test")
django.setup()
client = coordd.Client()

class Invoice(models.Model):
    customer = models.TextField()

    class Meta:
        app_label, db_table = "billing", "invoices"

%s
urlpatterns = [path("", bill)]
assert Client().post("/").status_code == 200
`

// layerProgram surrounds a snippet for a database layer of Node. Its first argument sets the layer up.
const layerProgram = `import { Client, fenceTransaction } from "coordd";
import pg from "pg";

const client = new Client(), pool = new pg.Pool({ allowExitOnIdle: true });
%s
%s
process.exit();
`

const (
	drizzleSetup = `import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
const db = drizzle(pool), invoices = pgTable("invoices", { customer: text() });`

	sequelizeSetup = `import { DataTypes, Sequelize } from "sequelize";
const sequelize = new Sequelize({ dialect: "postgres", host: process.env.PGHOST });
const Invoice = sequelize.define("invoice", { customer: DataTypes.TEXT }, { timestamps: false });`

	kyselySetup = `import { Kysely, PostgresDialect, sql } from "kysely";
const db = new Kysely({ dialect: new PostgresDialect({ pool }) });`

	postgresJSSetup = `import postgres from "postgres";
const sql = postgres();`
)

// sqlalchemyModel is what the snippets for SQLAlchemy store.
const sqlalchemyModel = `from sqlalchemy import Column, Integer, Text
from sqlalchemy.orm import declarative_base

class Invoice(declarative_base()):
    __tablename__ = "invoices"
    id = Column(Integer, primary_key=True)
    customer = Column(Text)
`

// sqlalchemyProgram surrounds the synchronous snippet for SQLAlchemy.
const sqlalchemyProgram = sqlalchemyModel + `
import coordd
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

client, engine = coordd.Client(), create_engine("postgresql+psycopg2://")
%s`

// asyncioProgram surrounds a snippet for asyncio, whose lines it needs indented by eight spaces.
const asyncioProgram = sqlalchemyModel + `
import asyncio
import asyncpg
import coordd
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

async def main():
    engine = create_async_engine("postgresql+asyncpg://")
    async with coordd.AsyncClient() as client, asyncpg.create_pool(min_size=1) as pool:
        %s
    await engine.dispose()

asyncio.run(main())
`

// nodeIdlesOut waits until the database has ended the transaction, as it does when a holder is frozen.
const nodeIdlesOut = `await Promise.all([
	new Promise((ended) => db.once("end", ended)),
	db.query("SET idle_in_transaction_session_timeout = 1"),
]);`

// TestSnippetsOfTheGuide runs each snippet of the guide and of recipes/examples/drivers as the rightful holder, then with the
// likeliest mistake, and then against the mark of a later holder.
func TestSnippetsOfTheGuide(t *testing.T) {
	db, dir := withRoutine(t, openPostgres(t)), installLibraries(t)
	db.exec(t, "CREATE TABLE invoices (id serial, customer text)")
	credentials := "COORDD_CREDENTIALS=" + harness.StartProtected(t, 1).NewCredentials(t, "billing", "--lock-prefix", "billing")
	snippet := func(beginning string) string {
		return strings.ReplaceAll(doccode.Find(t, "fencing", beginning), "shop", db.name)
	}
	drivers := doccode.Blocks(string(harness.ReadFile(t, filepath.Join(testenv.Root(t), "recipes/examples/drivers/README.md"))))
	driver := func(beginning string) string {
		i := slices.IndexFunc(drivers, func(b doccode.Block) bool { return b.Begins(beginning) })
		if i < 0 {
			t.Fatalf("no example for a driver begins with %q", beginning)
		}
		return drivers[i].Code
	}
	asyncio := func(beginning string) string {
		return fmt.Sprintf(asyncioProgram, strings.ReplaceAll(driver(beginning), "\n", "\n        "))
	}
	wantFailure := func(command, message string) {
		t.Helper()
		if out := db.shell(t, dir, "! "+command, credentials); !strings.Contains(out, message) {
			t.Errorf("%s prints %s, want %q", command, out, message)
		}
	}

	const (
		exemption = "@transaction.non_atomic_requests"
		asyncLock = `async with client.lock("billing") as hold, `
		nodeLock  = "await client.lock(\"billing\", (hold) =>\n  "
	)
	for file, code := range map[string]string{
		"bill.sql":       snippet("BEGIN;"),
		"autocommit.sql": strings.TrimPrefix(snippet("BEGIN;"), "BEGIN;"),
		"bill.py":        "import coordd, psycopg\nclient = coordd.Client()\n" + snippet("with psycopg"),
		"view.py":        fmt.Sprintf(djangoProgram, driver(exemption)),
		"nested.py":      fmt.Sprintf(djangoProgram, strings.TrimPrefix(driver(exemption), exemption)),
		"orm.py":         fmt.Sprintf(sqlalchemyProgram, driver(`with client.lock("billing") as hold, Session`)),
		"async_orm.py":   asyncio(asyncLock + "AsyncSession"),
		"async_pool.py":  asyncio(asyncLock + "pool"),
		"knex.mjs":       fmt.Sprintf(nodeProgram, snippet(nodeLock+"knex")),
		"drizzle.mjs":    fmt.Sprintf(layerProgram, drizzleSetup, snippet(nodeLock+"db")),
		"sequelize.mjs":  fmt.Sprintf(layerProgram, sequelizeSetup, driver(nodeLock+"sequelize")),
		"kysely.mjs":     fmt.Sprintf(layerProgram, kyselySetup, driver(nodeLock+"db")),
		"postgres.mjs":   fmt.Sprintf(layerProgram, postgresJSSetup, driver(nodeLock+"sql")),
		"bill.mjs":       fmt.Sprintf(nodeProgram, driver("pool.on")),
		"idle.mjs":       fmt.Sprintf(nodeProgram, strings.Replace(driver("pool.on"), `await db.query("COMMIT")`, nodeIdlesOut+`await db.query("COMMIT")`, 1)),
		"bill.go":        fmt.Sprintf(pgxProgram, driver("err := pgx.BeginFunc")),
	} {
		harness.WriteFile(t, filepath.Join(dir, file), []byte(code))
	}
	harness.RunInRoot(t, "go", "-C", "e2e/databases", "build", "-ldflags=-s -w", "-o", dir+"/bill", dir+"/bill.go")

	psql := strings.TrimSpace(snippet("coordctl run --lock billing"))
	refusals := map[string]string{ // what each command prints for a stale token
		psql:                      "stale token",
		"./bill":                  "stale token",
		python + " bill.py":       "TokenError",
		python + " view.py":       "TokenError",
		python + " orm.py":        "TokenError",
		python + " async_orm.py":  "TokenError",
		python + " async_pool.py": "TokenError",
		"node drizzle.mjs":        "TokenError",
		"node sequelize.mjs":      "TokenError",
		"node kysely.mjs":         "TokenError",
		"node postgres.mjs":       "TokenError",
		"node knex.mjs":           "TokenError",
		"node bill.mjs":           "TokenError",
	}
	for command := range refusals {
		db.shell(t, dir, command, credentials)
	}

	wantFailure(strings.Replace(psql, "bill.sql", "autocommit.sql", 1), "LOCK TABLE can only be used in transaction blocks")
	wantFailure(python+" nested.py", "A durable atomic block cannot be nested")
	wantFailure("node idle.mjs", "caught:")

	db.exec(t, "UPDATE fence_marks SET all_revision = 1000000, write_revision = 1000000")
	for command, refusal := range refusals {
		wantFailure(command, refusal)
	}
	if invoices := db.number(t, "SELECT COUNT(*) FROM invoices"); invoices != int64(len(refusals)) {
		t.Errorf("there are %d invoices, want %d", invoices, len(refusals))
	}
}

// TestTimeoutsOfTheGuide leaves a transaction open, and others waiting behind it, as a frozen holder does. The waiting ones
// must fail instead of getting the mark in turn, and a successor that retries must get through. A connection that is idle
// outside a transaction all that time, like that of a request that waits for its lock, must stay open.
func TestTimeoutsOfTheGuide(t *testing.T) {
	for name, c := range map[string]struct {
		server *server
		setup  string
		after  string // what the guide says to run after a transaction
	}{
		"mariadb": {mariaDB, "SET SESSION idle_transaction_timeout", "DO 0"},
		"mysql":   {mySQL, "SET SESSION wait_timeout", "SET SESSION wait_timeout = DEFAULT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, setup := withRoutine(t, openMySQL(t, c.server)), doccode.Find(t, "fencing", c.setup)
			waiting := must.Get(db.Conn(t.Context()))
			defer waiting.Close()
			for _, statement := range []string{setup, "BEGIN", "COMMIT", c.after} {
				testenv.Must(t, second(waiting.ExecContext(t.Context(), statement)))
			}

			checkTimeouts(t, db, setup)
			if err := waiting.PingContext(t.Context()); err != nil {
				t.Errorf("a connection without a transaction is closed: %v", err)
			}
		})
	}
	t.Run("pgbouncer", func(t *testing.T) {
		t.Parallel()
		db := withRoutine(t, openPostgres(t))
		_, role := db.asNewUser(t, "SELECT, INSERT, UPDATE ON fence_marks")
		db.exec(t, strings.ReplaceAll(doccode.Find(t, "fencing", "ALTER ROLE"), "billing", role))
		checkTimeouts(t, behindPgBouncer(t, db, role), "LOCK TABLE fence_marks IN ROW EXCLUSIVE MODE")
	})
}

// checkTimeouts runs setup at the start of each transaction.
func checkTimeouts(t *testing.T, db database, setup string) {
	begin := func(token fence.Token) (*sql.Tx, error) {
		tx := must.Get(db.BeginTx(t.Context(), nil))
		if _, err := tx.ExecContext(t.Context(), setup); err != nil {
			return tx, err
		}
		return tx, second(tx.ExecContext(t.Context(), db.fenceStatement(), lock, token.String()))
	}
	isLockTimeout := func(err error) bool {
		return sqlState(err) == "55P03" || strings.HasPrefix(fmt.Sprint(err), "Error 1205 ")
	}

	db.wantRoutine(t, admitted, lock, exclusive(5).String())
	frozen, err := begin(exclusive(5))
	testenv.Must(t, err)

	// The frozen transaction starts its idle time only when the others have failed, so a slow machine changes nothing.
	const waiters = 5
	results := make(chan error, waiters)
	for range waiters {
		go func() { _, err := begin(exclusive(5)); results <- err }()
	}
	harness.Await(t, "the waiting transactions do not fail", func() bool {
		testenv.Must(t, second(frozen.ExecContext(t.Context(), "SELECT 1")))
		return len(results) == waiters
	})
	for range waiters {
		if err := <-results; !isLockTimeout(err) {
			t.Errorf("a waiting transaction gets %v, want a lock timeout", err)
		}
	}

	harness.Await(t, "the successor stays blocked", func() bool {
		tx, err := begin(exclusive(6))
		if err != nil && !isLockTimeout(err) {
			t.Fatal(err)
		}
		return errors.Join(err, tx.Commit()) == nil
	})
	if err := frozen.Commit(); err == nil {
		t.Error("the frozen transaction commits")
	}
}

// No timeout of PostgreSQL 15 ends a transaction whose client has stopped in a COPY. The guide's statement ends it, and
// leaves transactions alone that are not fenced.
func TestStatementThatEndsAFrozenCopy(t *testing.T) {
	admin := prepared(t, withRoutine(t, openPostgres(t)))
	db, _ := admin.asNewUser(t, "SELECT, INSERT, UPDATE ON fence_marks, writes")
	unfenced := must.Get(db.BeginTx(t.Context(), nil))

	psql := harness.Command(t, testenv.NeedProgram(t, "psql"), "-X", db.dsn, "-c",
		fmt.Sprintf("BEGIN; SELECT coordd_fence('%s', '%s'); COPY writes FROM STDIN", lock, exclusive(5)))
	defer must.Get(psql.StdinPipe()).Close()
	harness.Background(t, psql)
	harness.Await(t, "the COPY does not start", func() bool {
		return admin.number(t, "SELECT COUNT(*) FROM pg_stat_progress_copy WHERE datname = current_database()") == 1
	})

	db.exec(t, strings.Replace(doccode.Find(t, "fencing", "SELECT pg_terminate_backend"), "5 minutes", "0 minutes", 1))
	testenv.Must(t, db.guard(lock).Advance(harness.Context(t), exclusive(6)))
	testenv.Must(t, unfenced.Commit())
}

// behindPgBouncer returns a pool whose transactions go through PgBouncer, which pools them by transaction.
func behindPgBouncer(t *testing.T, db database, role string) database {
	t.Helper()
	address, config := harness.FreeAddress(t), filepath.Join(t.TempDir(), "pgbouncer.ini")
	host, port, _ := strings.Cut(address, ":")
	harness.WriteFile(t, config, fmt.Appendf(nil, `[databases]
shop = host=%s dbname=%s user=%s
[pgbouncer]
listen_addr = %s
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = transaction
tcp_user_timeout = 5000
`, postgres.need(t), db.name, role, host, port))

	args := []string{"--quiet", config}
	if os.Geteuid() == 0 {
		args = append(args, "--user", "nobody")
	}
	harness.Background(t, harness.Command(t, testenv.NeedProgram(t, "/usr/sbin/pgbouncer"), args...))
	harness.Await(t, "PgBouncer does not listen", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return db.reopen(t, "postgres://"+role+"@"+address+"/shop?sslmode=disable&default_query_exec_mode=exec")
}

// TestRestoreKeepsFormerHoldersOut follows the guide's steps after a real restore.
func TestRestoreKeepsFormerHoldersOut(t *testing.T) {
	const probeLock = "/coordd/locks/probe"
	old := harness.StartCluster(t, 1)
	dir, endpoint := t.TempDir(), old.Members[0].ClientURL
	shell := func(t *testing.T, script string) string {
		return strings.TrimSpace(database{}.shell(t, dir, script, append(os.Environ(), "COORDCTL_ENDPOINTS="+endpoint)...))
	}
	takeLock := func() fence.Token {
		return must.Get(fence.Parse(shell(t, "coordctl run --lock probe -- printenv COORDD_TOKEN")))
	}

	backup := harness.SaveSnapshot(t, harness.Coordctl, old.Members[0])
	first, last := takeLock(), takeLock()
	old.Kill()
	endpoint = harness.StartRestored(t, cluster.Spec{Size: 1}, backup).Members[0].ClientURL
	next := takeLock()

	id, epoch, _ := strings.Cut(shell(t, doccode.Find(t, "fencing", "coordctl run --lock probe")), ":")
	fill := strings.NewReplacer("OLD_ID", fmt.Sprintf("%016x", last.Fields().Cluster), "NEW_ID", id, "NEW_EPOCH", epoch).Replace
	check := func(t *testing.T, advance func(fence.Token) error, moveMark func()) {
		testenv.Must(t, advance(last))
		if err := advance(next); sqlState(err) != incomparable {
			t.Fatalf("before the update, the new holder gets %v", err)
		}

		moveMark()
		if errFirst, errLast := advance(first), advance(last); sqlState(errFirst) != incomparable || sqlState(errLast) != incomparable {
			t.Errorf("the former holders get %v and %v", errFirst, errLast)
		}
		testenv.Must(t, advance(next))
	}

	onEachServer(t, func(t *testing.T, db database) {
		advance := func(token fence.Token) error { return db.fenced(t.Context(), probeLock, token.String(), nothing) }
		check(t, advance, func() {
			var shown string
			testenv.Must(t, db.QueryRowContext(t.Context(), "SELECT DISTINCT cluster FROM fence_marks WHERE cluster <> ''").Scan(&shown))
			db.exec(t, fill(strings.Replace(doccode.Find(t, "fencing", "UPDATE fence_marks"), "OLD_ID", shown, 1)))
		})
		testenv.Must(t, db.guard(probeLock).Advance(t.Context(), next))
	})
	t.Run("file", func(t *testing.T) {
		file := fencefile.File{Path: filepath.Join(dir, "report.txt"), Resource: probeLock}
		advance := func(token fence.Token) error { return file.Advance(t.Context(), token) }
		check(t, advance, func() { shell(t, fill(doccode.Find(t, "fencing", "flock "))) })
	})
}

// TestResetOfAMark deletes a made-up mark as the guide says, which leaves the counter row of MySQL and MariaDB behind.
func TestResetOfAMark(t *testing.T) {
	onEachServer(t, func(t *testing.T, db database) {
		reset := func() { db.exec(t, "DELETE FROM fence_marks WHERE resource = '"+lock+"'") }
		db.wantRoutine(t, admitted, lock, exclusive(1000).String())

		reset()
		db.wantRoutine(t, admitted, lock, exclusive(6).String())
		db.wantRoutine(t, stale, lock, exclusive(5).String())

		reset()
		testenv.Must(t, db.guard(lock).Advance(t.Context(), exclusive(4)))
		db.wantRoutine(t, stale, lock, exclusive(3).String())
	})
}
