package databases

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// loader is a program that executes the output of coordctl fence schema.
type loader string

const (
	sqlClient    loader = "client" // psql or mysql
	knexTool     loader = "knex"
	alembicTool  loader = "alembic"
	djangoTool   loader = "django"
	djangoString loader = "django-string" // RunSQL with the whole text, which Django splits by itself
)

// load prints the schema in the loader's form, and executes it. It returns all that coordctl and the loader have said.
func (l loader) load(t *testing.T, db database, arguments ...string) (said string, err error) {
	t.Helper()
	if l != sqlClient {
		arguments = append(arguments, "--migration")
	}

	var notes strings.Builder
	coordctl := harness.Command(t, "coordctl", append([]string{"fence", "schema"}, arguments...)...)
	coordctl.Stderr = &notes
	schema, err := coordctl.Output()
	testenv.Must(t, err)

	said, err = l.execute(t, db, string(schema))
	return notes.String() + said, err
}

func (l loader) mustLoad(t *testing.T, db database, arguments ...string) (said string) {
	t.Helper()
	said, err := l.load(t, db, arguments...)
	if err != nil {
		t.Fatalf("loading %v with %s: %v\n%s", arguments, l, err, said)
	}
	return said
}

// wantFailure checks that a load fails, and says the text.
func (l loader) wantFailure(t *testing.T, db database, text string, arguments ...string) (said string) {
	t.Helper()
	said, err := l.load(t, db, arguments...)
	if err == nil || !strings.Contains(said, text) {
		t.Fatalf("loading %v with %s returns %v, want a failure that says %q:\n%s", arguments, l, err, text, said)
	}
	return said
}

func (l loader) execute(t *testing.T, db database, script string) (said string, err error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "schema.sql")
	harness.WriteFile(t, file, []byte(script))

	cmd := l.command(t, db, file)
	cmd.Env, cmd.Stdin = harness.BareEnviron(db.env...), strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l loader) command(t *testing.T, db database, file string) *exec.Cmd {
	t.Helper()
	switch {
	case l == sqlClient && db.isMySQL:
		return harness.Command(t, testenv.NeedProgram(t, "mysql"), "--skip-print-query-on-error", db.name)
	case l == sqlClient:
		return harness.Command(t, testenv.NeedProgram(t, "psql"), "-X", "-v", "ON_ERROR_STOP=1")
	case l == knexTool:
		if _, err := os.Stat("node_modules/knex"); err != nil {
			testenv.Skip(t, "%v: make e2e/databases/node_modules", err)
		}
		return harness.Command(t, testenv.NeedProgram(t, "node"), "testdata/migrate.mjs", file)
	}

	if err := exec.Command(python, "-c", "import alembic, django, MySQLdb, psycopg2, pymysql").Run(); err != nil {
		testenv.Skip(t, "%v: apt-get install alembic python3-django python3-mysqldb python3-psycopg2 python3-pymysql", err)
	}
	return harness.Command(t, python, "testdata/migrate.py", string(l), file)
}

// withEachLoader runs test for each loader on an empty database of each kind.
func withEachLoader(t *testing.T, test func(t *testing.T, l loader, db database, kind string)) {
	for _, l := range []loader{sqlClient, knexTool, alembicTool, djangoTool, djangoString} {
		t.Run(string(l)+"/postgres", func(t *testing.T) { test(t, l, openPostgres(t), "postgres") })
		t.Run(string(l)+"/mariadb", func(t *testing.T) { test(t, l, openMySQL(t, mariaDB), "mariadb") })
		t.Run(string(l)+"/mysql", func(t *testing.T) { test(t, l, openMySQL(t, mySQL), "mysql") })
	}
}

func TestEachLoaderInstallsAWorkingRoutine(t *testing.T) {
	v := readVectors(t)

	withEachLoader(t, func(t *testing.T, l loader, db database, kind string) {
		l.mustLoad(t, db, kind)
		db.wantRoutine(t, admitted, lock, exclusive(5).String())

		if said := l.mustLoad(t, db, kind); strings.Contains(said, "outdated") {
			t.Errorf("the second load says: %s", said)
		}
		db.wantRoutine(t, stale, lock, exclusive(4).String())
		checkVectors(t, db, v)
		for _, text := range v.Malformed {
			db.wantRoutine(t, malformed, lock, text)
		}
	})
}

// withOutdatedRoutine installs what 'coordctl fence schema' of release 05156552 has printed. Databases keep a routine
// until somebody upgrades it.
func withOutdatedRoutine(t *testing.T, db database) database {
	t.Helper()
	kind := "postgres"
	if db.isMySQL {
		kind = "mysql"
	}

	if said, err := sqlClient.execute(t, db, string(harness.ReadFile(t, "testdata/"+kind+"-05156552.sql"))); err != nil {
		t.Fatalf("loading the outdated schema: %v\n%s", err, said)
	}
	return db
}

// routineUser returns a pool of a new user with the privileges of the guide. No other user may call the routine.
func (db database) routineUser(t *testing.T) (pool database, user string) {
	t.Helper()
	if db.isMySQL {
		return db.asNewUser(t, "SELECT, INSERT, UPDATE ON fence_marks", "EXECUTE ON PROCEDURE coordd_fence")
	}
	db.exec(t, "REVOKE ALL ON FUNCTION coordd_fence FROM PUBLIC")
	return db.asNewUser(t, "SELECT, INSERT, UPDATE ON fence_marks", "EXECUTE ON FUNCTION coordd_fence")
}

// A migration that loads the schema at each deploy must keep working, and keep the marks and the grants.
func TestEachLoaderAcceptsTheReleasedRoutine(t *testing.T) {
	withEachLoader(t, func(t *testing.T, l loader, db database, kind string) {
		if said, err := sqlClient.execute(t, db, harness.MustRun(t, "bin/released/coordctl", "fence", "schema", kind)); err != nil {
			t.Fatalf("loading the last release's schema: %v\n%s", err, said)
		}
		pool, _ := db.routineUser(t)
		pool.wantRoutine(t, admitted, lock, exclusive(5).String())

		l.mustLoad(t, db, kind)
		pool = pool.reopen(t, pool.dsn) // a session may remember privileges
		pool.wantRoutine(t, stale, lock, exclusive(4).String())
		pool.wantRoutine(t, admitted, lock, exclusive(6).String())
	})
}

func TestEachLoaderUpgradesTheOutdatedRoutine(t *testing.T) {
	withEachLoader(t, func(t *testing.T, l loader, db database, kind string) {
		pool, user := withOutdatedRoutine(t, db).routineUser(t)
		pool.wantRoutine(t, admitted, lock, exclusive(5).String())

		if db.isMySQL {
			// A plain load keeps the routine and its grants, and names the upgrade for this server.
			said, err := l.load(t, db, "mysql")
			if !strings.Contains(said, "outdated and can lose writes: load the output of coordctl fence schema "+kind+" --upgrade") {
				t.Errorf("a plain load says: %s", said)
			}
			if (err == nil) != (l == sqlClient) {
				t.Errorf("a plain load returns %v, but only a migration must fail: %s", err, said)
			}
			pool.wantRoutine(t, stale, lock, exclusive(4).String())
		}

		said := l.mustLoad(t, db, kind, "--upgrade")
		if strings.Contains(said, "GRANT EXECUTE") != (kind == "mysql") {
			t.Errorf("only MySQL needs new grants, and the upgrade says: %s", said)
		}
		if kind == "mysql" {
			db.exec(t, "GRANT EXECUTE ON PROCEDURE coordd_fence TO "+user)
		}

		pool = pool.reopen(t, pool.dsn) // a session may remember privileges
		pool.wantRoutine(t, stale, lock, exclusive(4).String())
		pool.wantRoutine(t, admitted, lock, exclusive(5).String())

		// The new routine is installed: only it counts transactions, and ignores a temporary table.
		if db.isMySQL {
			if count := db.number(t, "SELECT all_revision FROM fence_marks WHERE cluster = ''"); count != 1 {
				t.Errorf("the routine has counted %d transactions, want 1", count)
			}
		} else {
			pool.SetMaxOpenConns(1)
			pool.exec(t, "CREATE TEMPORARY TABLE fence_marks (LIKE fence_marks INCLUDING ALL)")
			pool.wantRoutine(t, stale, lock, exclusive(4).String())
		}
	})
}
