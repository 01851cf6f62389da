package databases

import (
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
)

// A late fence is one that is not the first statement of its transaction.

func countRows(t *testing.T, tx *sql.Tx, table string) (rows int64) {
	t.Helper()
	testenv.Must(t, tx.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM "+table).Scan(&rows))
	return rows
}

// writeFirst begins a transaction with a write, which fixes no snapshot.
func writeFirst(t *testing.T, db database) *sql.Tx {
	t.Helper()
	db.exec(t, "CREATE TABLE IF NOT EXISTS log (n INT)")
	tx := must.Get(db.BeginTx(t.Context(), nil))
	must.Get(tx.ExecContext(t.Context(), "INSERT INTO log VALUES (1)"))
	return tx
}

// lateFenceHidesRow writes, fences, locks an account and reads its payments. It reports whether that read misses a payment
// that was committed before the account was locked.
func lateFenceHidesRow(t *testing.T, db database, check check) bool {
	t.Helper()
	db.exec(t, "CREATE TABLE IF NOT EXISTS accounts (id INT PRIMARY KEY)")
	db.exec(t, "REPLACE INTO accounts VALUES (1)")
	db.exec(t, "CREATE TABLE IF NOT EXISTS payments (n INT)")

	tx := writeFirst(t, db)
	testenv.Must(t, check(t, db, tx, exclusive(5)))
	db.exec(t, "INSERT INTO payments SELECT id FROM accounts FOR UPDATE")
	must.Get(tx.ExecContext(t.Context(), "SELECT id FROM accounts FOR UPDATE"))
	seen := countRows(t, tx, "payments")
	testenv.Must(t, tx.Commit())

	return seen != db.number(t, "SELECT COUNT(*) FROM payments")
}

func TestLateFenceHidesNoRowInMariaDB(t *testing.T) {
	withSnapshotIsolation(t, func(t *testing.T, db database) {
		for name, check := range checks {
			db.exec(t, "DELETE FROM fence_marks")
			for _, mark := range []string{"without a mark", "with a mark"} {
				if lateFenceHidesRow(t, db, check) {
					t.Errorf("%s hides a payment %s", name, mark)
				}
			}
		}
	})
}

// The manual lists this as a limit.
func TestLateFenceCountsAsAReadElsewhere(t *testing.T) {
	for kind, s := range map[string]*server{"older mariadb": olderMariaDB, "mysql": mySQL} {
		t.Run(kind, func(t *testing.T) {
			db := withRoutine(t, openMySQL(t, s))
			for name, check := range checks {
				if !lateFenceHidesRow(t, db, check) {
					t.Errorf("%s has fixed no snapshot", name)
				}
			}
		})
	}
}

func TestFenceAfterAWriteOrAFenceNeedsNoRetryInMariaDB(t *testing.T) {
	otherLock := granted(fence.Exclusive, 5, func(f *fence.Fields) { f.Resource = "/other" })

	withSnapshotIsolation(t, func(t *testing.T, db database) {
		for name, check := range checks {
			tx := writeFirst(t, db)
			testenv.Must(t, check(t, db, tx, otherLock))
			if err := fenceBehind(t, db, check, tx); err != nil {
				t.Fatalf("%s returns %v", name, err)
			}

			countRows(t, tx, "writes")
			testenv.Must(t, check(t, db, tx, exclusive(5))) // its own fence does not make the snapshot old
			testenv.Must(t, tx.Commit())
		}
	})
}

// MariaDB's check of the snapshot must not change what a session gets that has it turned off.
func TestServerCheckLeavesTheSessionAsItWas(t *testing.T) {
	db := prepared(t, withRoutine(t, openMySQL(t, mariaDB))).with(t, "innodb_snapshot_isolation=OFF")

	for name, check := range checks {
		t.Run(name+" waits under SERIALIZABLE", func(t *testing.T) {
			tx := must.Get(db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelSerializable}))
			testenv.Must(t, fenceBehind(t, db, check, tx))
			testenv.Must(t, tx.Commit())
		})

		t.Run(name+" tells a former holder with an old snapshot to stop", func(t *testing.T) {
			tx := readFirst(t, db)
			commitFenced(t, db, check, exclusive(5))
			if err := check(t, db, tx, exclusive(4)); sqlState(err) != stale {
				t.Errorf("the former holder gets %v", err)
			}
			testenv.Must(t, tx.Rollback())
		})

		t.Run(name+" keeps the variable off", func(t *testing.T) {
			pool := db.withOneConnection(t)
			commitFenced(t, pool, check, exclusive(5))
			if pool.number(t, "SELECT @@innodb_snapshot_isolation") != 0 {
				t.Error("the variable is on")
			}
		})
	}
}

func TestDoReportsAChangedRowAsAConflict(t *testing.T) {
	db := prepared(t, openMySQL(t, mariaDB)).with(t, "innodb_snapshot_isolation=ON")
	db.exec(t, "INSERT INTO writes VALUES (0, '')")
	pool := db.withOneConnection(t)

	var errWrite error
	err := pool.guard(lock).Do(t.Context(), exclusive(5), func(tx *sql.Tx) error {
		countRows(t, tx, "writes")
		db.exec(t, "UPDATE writes SET token = 'other'")
		errWrite = second(tx.ExecContext(t.Context(), "UPDATE writes SET token = 'mine'"))
		return errWrite
	})
	if sqlState(err) != "40001" || !errors.Is(err, errWrite) {
		t.Errorf("Do returns %v, want 40001 and then %v", err, errWrite)
	}
	wantOrdinaryConnection(t, pool, db)

	foreign := errors.New("the payment provider says: Error 1020")
	err = pool.guard(lock).Do(t.Context(), exclusive(5), func(*sql.Tx) error { return foreign })
	if sqlState(err) != foreign.Error() {
		t.Errorf("Do returns %v, want only the error of its function", err)
	}
}

// Under SERIALIZABLE, innodb_snapshot_isolation fails even a first statement that has to wait. The middlewares reach the
// database through Advance, which must start again.
func TestMiddlewareOutlastsAChangedMark(t *testing.T) {
	db := prepared(t, openMySQL(t, mariaDB))
	stored := db.with(t, "innodb_snapshot_isolation=ON&tx_isolation=%27SERIALIZABLE%27").guard(lock)
	handler := fencehttp.Handler(fence.NewConfirmedGuard(stored.Advance, lock), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))

	former := must.Get(db.BeginTx(t.Context(), nil))
	testenv.Must(t, db.guard(lock).Admit(t.Context(), former, exclusive(5)))

	request, response, served := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder(), make(chan struct{})
	request.Header.Set(fencehttp.Header, exclusive(6).String())
	go func() {
		defer close(served)
		handler.ServeHTTP(response, request)
	}()
	db.awaitLockWait(t)
	testenv.Must(t, former.Commit())

	<-served
	if response.Code != http.StatusOK {
		t.Errorf("the next holder gets %d: %s", response.Code, response.Body)
	}
}

// A dump has the text of SHOW CREATE PROCEDURE, and a server that is upgraded keeps the same text.
func TestRoutineAdaptsToAnotherServer(t *testing.T) {
	for _, move := range []struct {
		name     string
		from, to *server
	}{
		{"from an older MariaDB", olderMariaDB, mariaDB},
		{"from MySQL", mySQL, mariaDB},
		{"to an older MariaDB", mariaDB, olderMariaDB},
		{"to MySQL", mariaDB, mySQL},
	} {
		t.Run(move.name, func(t *testing.T) {
			var create, unused string
			row := withRoutine(t, openMySQL(t, move.from)).QueryRowContext(t.Context(), "SHOW CREATE PROCEDURE coordd_fence")
			testenv.Must(t, row.Scan(&unused, &unused, &create, &unused, &unused, &unused))

			db := prepared(t, openMySQL(t, move.to))
			db.exec(t, create)
			if got, want := lateFenceHidesRow(t, db, checks["routine"]), move.to != mariaDB; got != want {
				t.Errorf("the routine hides a payment: %t, want %t", got, want)
			}
			db.wantRoutine(t, stale, lock, exclusive(4).String())
		})
	}
}

// withVersion2 installs what 'coordctl fence schema mysql' of release e50cfaa0 has printed.
func withVersion2(t *testing.T, db database) database {
	t.Helper()
	if said, err := sqlClient.execute(t, db, string(harness.ReadFile(t, "testdata/mysql-e50cfaa0.sql"))); err != nil {
		t.Fatalf("loading the schema of e50cfaa0: %v\n%s", err, said)
	}
	return db
}

func TestUpgradeOfVersion2InMariaDB(t *testing.T) {
	db := withVersion2(t, openMySQL(t, mariaDB))
	pool, _ := db.routineUser(t)
	pool.wantRoutine(t, admitted, lock, exclusive(5).String())

	djangoTool.mustLoad(t, db, "mariadb")
	if said := sqlClient.mustLoad(t, db, "mariadb"); !strings.Contains(said, "coordctl fence schema mariadb --upgrade") {
		t.Errorf("a plain load says: %s", said)
	}
	if !lateFenceHidesRow(t, db, checks["routine"]) {
		t.Error("a plain load has replaced the routine")
	}

	sqlClient.mustLoad(t, db, "mariadb", "--upgrade")
	if said := sqlClient.mustLoad(t, db, "mariadb"); said != "" {
		t.Errorf("a load after the upgrade says: %s", said)
	}
	pool = pool.reopen(t, pool.dsn) // a session may remember privileges
	pool.wantRoutine(t, stale, lock, exclusive(4).String())
	pool.wantRoutine(t, admitted, lock, exclusive(5).String())

	withVersion2(t, db) // a deployment that still has the earlier coordctl
	if lateFenceHidesRow(t, db, checks["routine"]) {
		t.Error("the upgraded routine hides a payment")
	}
}

// In MySQL an upgrade would cost the grants, and gain nothing.
func TestVersion2IsUpToDateInMySQL(t *testing.T) {
	db := withVersion2(t, openMySQL(t, mySQL))
	if said := sqlClient.mustLoad(t, db, "mysql"); said != "" {
		t.Errorf("a plain load says: %s", said)
	}
	sqlClient.wantFailure(t, db, "leave out --upgrade", "mysql", "--upgrade")
}

func TestAdmitSharesMarksWithEarlierRoutines(t *testing.T) {
	for release, install := range map[string]func(*testing.T, database) database{"05156552": withOutdatedRoutine, "e50cfaa0": withVersion2} {
		t.Run(release, func(t *testing.T) {
			db := prepared(t, install(t, openMySQL(t, mariaDB)))
			commitFenced(t, db, checks["fencesql"], exclusive(5))
			db.wantRoutine(t, stale, lock, exclusive(4).String())

			tx := readFirst(t, db)
			db.wantRoutine(t, admitted, lock, exclusive(6).String())
			if err := db.guard(lock).Admit(t.Context(), tx, exclusive(7)); sqlState(err) != "40001" {
				t.Errorf("Admit returns %v, want 40001", err)
			}
			testenv.Must(t, tx.Rollback())
		})
	}
}
