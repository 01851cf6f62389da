package databases

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
)

// twoTables is the SQLSTATE for a second table of marks in PostgreSQL.
const twoTables = "CF004"

func TestUpgradeForTheWrongServerChangesNothing(t *testing.T) {
	for kind, s := range map[string]*server{"mariadb": mariaDB, "mysql": mySQL} {
		t.Run(kind, func(t *testing.T) {
			wrong := map[string]string{"mariadb": "mysql", "mysql": "mariadb"}[kind]
			db := withOutdatedRoutine(t, openMySQL(t, s))
			pool, _ := db.routineUser(t)

			for _, l := range []loader{sqlClient, djangoString} {
				l.wantFailure(t, db, "use coordctl fence schema "+kind+" --upgrade", wrong, "--upgrade")
			}
			db.shell(t, "", "coordctl fence schema "+wrong+" --upgrade | mysql --force "+db.name+" || true")

			pool.wantRoutine(t, admitted, lock, exclusive(5).String())
		})
	}
}

func TestSecondUpgradeKeepsTheGrantsInMySQL(t *testing.T) {
	db := withRoutine(t, openMySQL(t, mySQL))
	pool, _ := db.routineUser(t)

	sqlClient.wantFailure(t, db, "leave out --upgrade", "mysql", "--upgrade")
	pool.wantRoutine(t, admitted, lock, exclusive(5).String())
}

func TestLoadKeepsANewerRoutine(t *testing.T) {
	for kind, s := range map[string]*server{"mariadb": mariaDB, "mysql": mySQL} {
		t.Run(kind, func(t *testing.T) {
			db := openMySQL(t, s)
			sqlClient.mustLoad(t, db, kind, "--upgrade") // also installs
			db.exec(t, "ALTER PROCEDURE coordd_fence COMMENT 'version 100'")

			if said := sqlClient.mustLoad(t, db, kind); said != "" {
				t.Errorf("a plain load says: %s", said)
			}
			sqlClient.wantFailure(t, db, "use a later coordctl", kind, "--upgrade")
		})
	}

	t.Run("postgres", func(t *testing.T) {
		db := withRoutine(t, openPostgres(t))
		db.exec(t, `DO $$ BEGIN
			EXECUTE regexp_replace(pg_get_functiondef('coordd_fence'::regproc), 'integer := \d+', 'integer := 100');
		END $$`)

		sqlClient.mustLoad(t, db, "postgres")
		if db.number(t, "SELECT COUNT(*) FROM pg_proc WHERE proname = 'coordd_fence' AND prosrc LIKE '%integer := 100%'") != 1 {
			t.Error("the load has replaced the newer function")
		}
	})
}

// asRoleWithSchema returns the database as a new role sees it, whose own schema comes before public on its search_path.
func (db database) asRoleWithSchema(t *testing.T, privileges ...string) database {
	t.Helper()
	pool, role := db.asNewUser(t, privileges...)
	db.exec(t, "CREATE SCHEMA AUTHORIZATION "+role)
	pool.env = slices.Concat(db.env, []string{"PGUSER=" + role})
	return pool
}

// withSearchPath returns the database as a session with another search_path sees it. The path has no spaces.
func (db database) withSearchPath(t *testing.T, path string) database {
	t.Helper()
	pool := db.with(t, "search_path="+path)
	pool.env = slices.Concat(db.env, []string{"PGOPTIONS=-c search_path=" + path})
	return pool
}

func (db database) wantTablesOfMarks(t *testing.T, want int64) {
	t.Helper()
	if got := db.number(t, "SELECT COUNT(*) FROM pg_tables WHERE tablename = 'fence_marks'"); got != want {
		t.Errorf("there are %d tables of marks, want %d", got, want)
	}
}

func TestRoleWithItsOwnSchemaSharesTheMarks(t *testing.T) {
	db := withRoutine(t, openPostgres(t))
	db.wantRoutine(t, admitted, lock, exclusive(5).String())
	role := db.asRoleWithSchema(t, "SELECT, INSERT, UPDATE ON fence_marks")

	sqlClient.mustLoad(t, role, "postgres")
	db.wantTablesOfMarks(t, 1)
	role.wantRoutine(t, stale, lock, exclusive(4).String())

	// A program of release 05156552 can still create a table that hides the first.
	role.exec(t, "CREATE TABLE fence_marks (LIKE public.fence_marks INCLUDING ALL)")
	role.wantRoutine(t, twoTables, lock, exclusive(4).String())
}

func TestRoleInstallsTheRoutineForAnothersTable(t *testing.T) {
	db := prepared(t, openPostgres(t))
	db.exec(t, "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	testenv.Must(t, db.guard(lock).Advance(t.Context(), exclusive(5)))
	role := db.asRoleWithSchema(t, "SELECT, INSERT, UPDATE ON fence_marks")

	sqlClient.mustLoad(t, role, "postgres")
	role.wantRoutine(t, stale, lock, exclusive(4).String())

	// A load that sees the function but not its table must not give it an empty one.
	sqlClient.wantFailure(t, role.withSearchPath(t, `"$user"`), "uses public.fence_marks", "postgres")
	db.wantTablesOfMarks(t, 1)
	role.wantRoutine(t, stale, lock, exclusive(4).String())
}

func TestUpgradeExplainsHowToMergeTwoTables(t *testing.T) {
	db := withOutdatedRoutine(t, openPostgres(t))
	role := withOutdatedRoutine(t, db.asRoleWithSchema(t, "SELECT, INSERT, UPDATE ON fence_marks"))

	// Each lock has a history in each table. After the merge, the marks must be those of one history with all tokens.
	shared := func(revision int64) fence.Token { return granted(fence.Shared, revision) }
	laterEpoch := granted(fence.Exclusive, 2, func(f *fence.Fields) { f.Epoch++ })
	histories := map[string]struct{ public, own []fence.Token }{
		"/only-public":  {public: []fence.Token{exclusive(5)}},
		"/only-own":     {own: []fence.Token{exclusive(5)}},
		"/later-public": {public: []fence.Token{exclusive(7)}, own: []fence.Token{exclusive(5)}},
		"/later-own":    {public: []fence.Token{exclusive(5)}, own: []fence.Token{exclusive(7)}},
		"/reader":       {public: []fence.Token{exclusive(3), shared(7)}, own: []fence.Token{exclusive(5)}},
		"/epoch-public": {public: []fence.Token{laterEpoch}, own: []fence.Token{exclusive(5)}},
		"/epoch-own":    {public: []fence.Token{exclusive(5)}, own: []fence.Token{laterEpoch}},
	}
	reference := withRoutine(t, openPostgres(t))
	for name, history := range histories {
		for _, token := range history.public {
			db.wantRoutine(t, admitted, name, forLock(t, name, token))
		}
		for _, token := range history.own {
			role.wantRoutine(t, admitted, name, forLock(t, name, token))
		}

		tokens := slices.Concat(history.public, history.own)
		slices.SortFunc(tokens, func(a, b fence.Token) int { return strings.Compare(a.SortKey(), b.SortKey()) })
		for _, token := range tokens {
			reference.wantRoutine(t, admitted, name, forLock(t, name, token))
		}
	}

	said := sqlClient.wantFailure(t, role, "two tables of marks", "postgres")
	db.exec(t, regexp.MustCompile(`(?s)BEGIN;.*COMMIT;`).FindString(said))
	sqlClient.mustLoad(t, role, "postgres")

	db.wantTablesOfMarks(t, 1)
	role.wantRoutine(t, stale, "/only-public", forLock(t, "/only-public", exclusive(4)))
	const dump = "psql -X -c 'SELECT * FROM fence_marks ORDER BY resource'"
	if got, want := db.shell(t, "", dump), reference.shell(t, "", dump); got != want {
		t.Errorf("the merged marks are\n%swant\n%s", got, want)
	}
}

// The administrator's search_path has only the table in public.
func TestUpgradeFindsTheTableOfAnotherRole(t *testing.T) {
	db := withOutdatedRoutine(t, openPostgres(t))
	role := withOutdatedRoutine(t, db.asRoleWithSchema(t, "SELECT, INSERT, UPDATE ON fence_marks"))
	db.wantRoutine(t, admitted, lock, exclusive(9).String())

	said := sqlClient.wantFailure(t, db, "its own table hides public.fence_marks", "postgres")
	path := regexp.MustCompile(`SET search_path = (\w+), (\w+);`).FindStringSubmatch(said)
	said = sqlClient.wantFailure(t, db.withSearchPath(t, path[1]+","+path[2]), "two tables of marks", "postgres")
	db.exec(t, regexp.MustCompile(`(?s)BEGIN;.*COMMIT;`).FindString(said))

	sqlClient.mustLoad(t, db, "postgres")
	role.wantRoutine(t, stale, lock, exclusive(5).String())
}

func TestLoadNamesTheMarksOfOtherSchemas(t *testing.T) {
	db := openPostgres(t)
	first, second := db.asRoleWithSchema(t), db.asRoleWithSchema(t)
	if said := sqlClient.mustLoad(t, first, "postgres"); strings.Contains(said, "WARNING") {
		t.Errorf("the first load says: %s", said)
	}
	if said := sqlClient.mustLoad(t, second, "postgres"); !strings.Contains(said, "other schemas have their own marks") {
		t.Errorf("the second load says: %s", said)
	}
}

// forLock returns the text of a token like this one for another lock.
func forLock(t *testing.T, name string, token fence.Token) string {
	t.Helper()
	f := token.Fields()
	f.Resource = name
	other, err := fence.New(f)
	testenv.Must(t, err)
	return other.String()
}

func TestSchemasThatDoNotSeeEachOtherKeepTheirOwnMarks(t *testing.T) {
	// Both schemas use the outdated function in public, each with its own table.
	db := withOutdatedRoutine(t, openPostgres(t))
	var tenants []database
	for _, schema := range []string{"plain", `"Odd;$body$""%s"`} {
		db.exec(t, "CREATE SCHEMA "+schema)
		db.exec(t, "CREATE TABLE "+schema+".fence_marks (LIKE public.fence_marks INCLUDING ALL)")
		tenants = append(tenants, db.withSearchPath(t, schema+",public"))
	}
	db.exec(t, "DROP TABLE public.fence_marks")
	first, second := tenants[0], tenants[1]
	first.wantRoutine(t, admitted, lock, exclusive(9).String())

	sqlClient.mustLoad(t, first, "postgres")
	second.wantRoutine(t, admitted, lock, exclusive(5).String())
	for range 2 {
		sqlClient.mustLoad(t, second, "postgres")
	}

	first.wantRoutine(t, stale, lock, exclusive(8).String())
	second.wantRoutine(t, stale, lock, exclusive(4).String())
	second.wantRoutine(t, admitted, lock, exclusive(6).String())
}

func TestLoadRepairsTheRoutineAfterItsSchemaIsRenamed(t *testing.T) {
	db := withRoutine(t, openPostgres(t))
	db.wantRoutine(t, admitted, lock, exclusive(5).String())
	db.exec(t, "ALTER SCHEMA public RENAME TO shop")

	renamed := db.withSearchPath(t, "shop")
	sqlClient.mustLoad(t, renamed, "postgres")
	renamed.wantRoutine(t, stale, lock, exclusive(4).String())
}

func TestConcurrentLoadsInPostgres(t *testing.T) {
	schema := harness.MustRun(t, "coordctl", "fence", "schema", "postgres")

	for _, isolation := range []string{"'read committed'", "serializable"} {
		db := openPostgres(t).with(t, "default_transaction_isolation="+isolation)
		var loads sync.WaitGroup
		for range 8 {
			loads.Go(func() {
				if _, err := db.ExecContext(t.Context(), schema); err != nil {
					t.Errorf("under %s: %v", isolation, err)
				}
			})
		}
		loads.Wait()
		db.wantRoutine(t, admitted, lock, exclusive(5).String())
	}
}
