package databases

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
)

// check fences a transaction.
type check func(*testing.T, database, *sql.Tx, fence.Token) error

// checks are the two ways to do so, which must agree.
var checks = map[string]check{
	"fencesql": func(t *testing.T, db database, tx *sql.Tx, token fence.Token) error {
		return db.guard(token.Fields().Resource).Admit(t.Context(), tx, token)
	},
	"routine": func(t *testing.T, db database, tx *sql.Tx, token fence.Token) error {
		return second(tx.ExecContext(t.Context(), db.fenceStatement(), token.Fields().Resource, token.String()))
	},
}

// onEachSnapshotCheck is onEachMySQL with innodb_snapshot_isolation off, on, and missing.
func onEachSnapshotCheck(t *testing.T, test func(t *testing.T, db database)) {
	withSnapshotIsolation(t, test)
	t.Run("older mariadb", func(t *testing.T) { test(t, prepared(t, withRoutine(t, openMySQL(t, olderMariaDB)))) })
	t.Run("mysql", func(t *testing.T) { test(t, prepared(t, withRoutine(t, openMySQL(t, mySQL)))) })
}

// withSnapshotIsolation runs test on a MariaDB that has innodb_snapshot_isolation, with each value in the sessions.
func withSnapshotIsolation(t *testing.T, test func(t *testing.T, db database)) {
	for _, value := range []string{"OFF", "ON"} {
		t.Run("mariadb "+value, func(t *testing.T) {
			test(t, prepared(t, withRoutine(t, openMySQL(t, mariaDB))).with(t, "innodb_snapshot_isolation="+value))
		})
	}
}

// fenceBehind fences next while another transaction has the mark, which commits once next waits for it.
func fenceBehind(t *testing.T, db database, check check, next *sql.Tx) error {
	t.Helper()
	first := must.Get(db.BeginTx(t.Context(), nil))
	testenv.Must(t, check(t, db, first, exclusive(5)))

	result := make(chan error)
	go func() { result <- check(t, db, next, exclusive(5)) }()
	db.awaitLockWait(t)
	testenv.Must(t, first.Commit())
	return <-result
}

func (db database) awaitLockWait(t *testing.T) {
	t.Helper()
	const cached = 200 * time.Millisecond // InnoDB refreshes this table only if nobody has read it for 100 ms
	time.Sleep(cached)
	harness.AwaitEvery(t, cached, "no transaction waits", func() bool {
		return db.number(t, "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'") > 0
	})
}

// commitFenced commits a transaction that only checks a token.
func commitFenced(t *testing.T, db database, check check, token fence.Token) {
	t.Helper()
	tx := must.Get(db.BeginTx(t.Context(), nil))
	testenv.Must(t, check(t, db, tx, token))
	testenv.Must(t, tx.Commit())
}

// readFirst begins a transaction with a read, as an ORM does that loads the user of a request.
func readFirst(t *testing.T, db database) *sql.Tx {
	t.Helper()
	tx := must.Get(db.BeginTx(t.Context(), nil))
	var rows int
	testenv.Must(t, tx.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM writes").Scan(&rows))
	return tx
}

func TestSnapshotThatLacksAFencedTransactionIsRefused(t *testing.T) {
	otherLock := granted(fence.Exclusive, 5, func(f *fence.Fields) { f.Resource = "/other" })
	cases := map[string]struct {
		before, meanwhile []fence.Token
		want              string
	}{
		"the former holder writes again":  {[]fence.Token{exclusive(5)}, []fence.Token{exclusive(5)}, "40001"},
		"another holder comes and goes":   {[]fence.Token{exclusive(5)}, []fence.Token{exclusive(6)}, "40001"},
		"the lock gets its first holder":  {nil, []fence.Token{exclusive(5)}, "40001"},
		"nothing happens":                 {[]fence.Token{exclusive(5)}, nil, ""},
		"the lock has never had a holder": {nil, nil, ""},
		"another lock is used":            {[]fence.Token{exclusive(5)}, []fence.Token{otherLock}, ""},
	}

	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		for name, c := range cases {
			for writerName, writer := range checks {
				for readerName, reader := range checks {
					db.exec(t, "DELETE FROM fence_marks")
					for _, token := range c.before {
						commitFenced(t, db, writer, token)
					}

					tx := readFirst(t, db)
					for _, token := range c.meanwhile {
						commitFenced(t, db, writer, token)
					}

					err := reader(t, db, tx, exclusive(7))
					if (err == nil) != (c.want == "") || (err != nil && sqlState(err) != c.want) {
						t.Errorf("%s through %s: %s returns %v, want SQLSTATE %q", name, writerName, readerName, err, c.want)
					}
					testenv.Must(t, tx.Rollback())
					commitFenced(t, db, reader, exclusive(7)) // the retry
				}
			}
		}
	})
}

// Programs of release 05156552 raise the mark without counting, and have left marks without a counter.
func TestSnapshotThatLacksAnUncountedMarkIsRefused(t *testing.T) {
	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		for name, check := range checks {
			db.exec(t, "DELETE FROM fence_marks")
			commitFenced(t, db, check, exclusive(5))
			db.exec(t, "DELETE FROM fence_marks WHERE resource <> '"+lock+"'")

			tx := readFirst(t, db)
			db.exec(t, "UPDATE fence_marks SET write_revision = 6, write_attempt = '6', all_revision = 6, all_attempt = '6'")
			if err := check(t, db, tx, exclusive(7)); sqlState(err) != "40001" {
				t.Errorf("%s returns %v, want 40001", name, err)
			}
			testenv.Must(t, tx.Rollback())
			commitFenced(t, db, check, exclusive(7))
		}
	})
}

// A program may wait for a row lock after its fence, and only then read. It must see what was committed meanwhile.
func TestFenceFixesNoSnapshot(t *testing.T) {
	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		seq := 0
		wantNewRow := func(name string, tx *sql.Tx) {
			seq++
			db.exec(t, fmt.Sprintf("INSERT INTO writes VALUES (%d, '')", seq))

			var rows int
			testenv.Must(t, tx.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM writes").Scan(&rows))
			if rows != seq {
				t.Errorf("after %s, the first read sees %d of %d rows", name, rows, seq)
			}
		}

		for name, check := range checks {
			db.exec(t, "DELETE FROM fence_marks")
			for range 2 { // without a mark, and with one
				tx := must.Get(db.BeginTx(t.Context(), nil))
				testenv.Must(t, check(t, db, tx, exclusive(5)))
				wantNewRow(name, tx)
				testenv.Must(t, tx.Commit())
			}
		}
		testenv.Must(t, db.guard(lock).Do(t.Context(), exclusive(5), func(tx *sql.Tx) error { wantNewRow("Do", tx); return nil }))
	})
}

// The first look at the snapshot precedes the wait for the mark, so it misses the transaction that has the mark.
func TestFenceThatWaitsIsNotRefused(t *testing.T) {
	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		for name, check := range checks {
			commitFenced(t, db, check, exclusive(5))
			next := must.Get(db.BeginTx(t.Context(), nil))
			if err := fenceBehind(t, db, check, next); err != nil {
				t.Fatalf("%s returns %v", name, err)
			}

			db.exec(t, "INSERT INTO writes VALUES (1, '')")
			var rows int
			testenv.Must(t, next.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM writes").Scan(&rows))
			if rows != 1 {
				t.Errorf("%s has fixed a snapshot", name)
			}
			testenv.Must(t, next.Commit())
			db.exec(t, "DELETE FROM writes")
		}
	})
}

// Each transaction reads the total before its fence, and retries if it is refused.
func TestTransactionsThatReadFirstLoseNoWrite(t *testing.T) {
	const workers, increments = 2, 40 // for each check
	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		db.exec(t, "CREATE TABLE total (id INT PRIMARY KEY, n INT)")
		db.exec(t, "INSERT INTO total VALUES (1, 0)")
		increment := func(check check) error {
			tx := must.Get(db.BeginTx(t.Context(), nil))
			defer func() { _ = tx.Rollback() }() // fails after the commit

			var n int
			must.Succeed(tx.QueryRowContext(t.Context(), "SELECT n FROM total").Scan(&n))
			if err := check(t, db, tx, exclusive(5)); err != nil {
				return err
			}
			must.Get(tx.ExecContext(t.Context(), "UPDATE total SET n = ?", n+1))
			return tx.Commit()
		}

		var running sync.WaitGroup
		for _, check := range checks {
			for range workers {
				running.Go(func() {
					for done := 0; done < increments; {
						if err := increment(check); err == nil {
							done++
						} else if sqlState(err) != "40001" {
							t.Error(err)
							return
						}
					}
				})
			}
		}
		running.Wait()

		if got, want := db.number(t, "SELECT n FROM total"), int64(len(checks)*workers*increments); got != want {
			t.Errorf("%d increments were acknowledged, and %d are stored", want, got)
		}
	})
}

// A check must lock no rows of other locks, however small the table is. Otherwise this test waits for the lock timeout.
func TestLocksDoNotWaitForEachOtherInMySQL(t *testing.T) {
	onEachSnapshotCheck(t, func(t *testing.T, db database) {
		at := func(level sql.IsolationLevel) func() *sql.Tx {
			return func() *sql.Tx { return must.Get(db.BeginTx(t.Context(), &sql.TxOptions{Isolation: level})) }
		}
		afterRead := func() *sql.Tx { return readFirst(t, db) }

		for _, begin := range []func() *sql.Tx{at(sql.LevelRepeatableRead), at(sql.LevelSerializable), at(sql.LevelReadCommitted), afterRead} {
			db.exec(t, "DELETE FROM fence_marks")
			for revision := range int64(2) {
				var open []*sql.Tx
				for name, check := range checks {
					for _, resource := range []string{"/a/" + name, "/b/" + name} {
						tx := begin()
						testenv.Must(t, check(t, db, tx, granted(fence.Exclusive, 1+revision, func(f *fence.Fields) { f.Resource = resource })))
						open = append(open, tx)
					}
				}
				for _, tx := range open {
					testenv.Must(t, tx.Commit())
				}
			}
		}
	})
}
