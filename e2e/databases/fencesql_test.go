package databases

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

const lock = "/coordd/locks/report"

// granted returns a token like that of a hold. Its key follows from the revision.
func granted(mode fence.Mode, revision int64, change ...func(*fence.Fields)) fence.Token {
	f := fence.Fields{Cluster: math.MaxUint64, Epoch: 3, Mode: mode, Resource: lock, Revision: revision, Key: fmt.Sprint(revision)}
	for _, c := range change {
		c(&f)
	}
	token, err := fence.New(f)
	if err != nil {
		panic(err)
	}
	return token
}

func exclusive(revision int64) fence.Token { return granted(fence.Exclusive, revision) }

// write appends the token to the table of writes.
func write(ctx context.Context, tx *sql.Tx, token fence.Token) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO writes SELECT COALESCE(MAX(seq), 0) + 1, '"+token.String()+"' FROM writes") //nolint:gosec // a token has no quotes
	return err
}

func fencedWrite(ctx context.Context, g *fencesql.Guard, token fence.Token) error {
	return g.Do(ctx, token, func(tx *sql.Tx) error { return write(ctx, tx, token) })
}

// written returns the tokens of all writes in their order.
func written(t *testing.T, db database) []fence.Token {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), `SELECT token FROM writes ORDER BY seq`)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	var tokens []fence.Token
	for rows.Next() {
		var text string
		if err := rows.Scan(&text); err != nil {
			t.Fatal(err)
		}
		token, err := fence.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, token)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return tokens
}

// Several programs start together, and each creates the table of marks.
func TestSchemaIsCreatedConcurrently(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		for range 20 {
			if _, err := db.ExecContext(t.Context(), `DROP TABLE fence_marks`); err != nil {
				t.Fatal(err)
			}
			var programs sync.WaitGroup
			for range 5 {
				programs.Go(func() {
					if err := db.createSchema(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			programs.Wait()
		}
	})
}

// A role with a schema of its own has that first on its search path.
func TestCreateSchemaHidesNoTable(t *testing.T) {
	db := prepared(t, openPostgres(t))
	role, name := db.asNewUser(t, "SELECT, INSERT, UPDATE ON fence_marks")
	db.exec(t, "CREATE SCHEMA AUTHORIZATION "+name)
	testenv.Must(t, db.guard(lock).Advance(t.Context(), exclusive(6)))

	testenv.Must(t, role.createSchema(t.Context()))
	if err := role.guard(lock).Advance(t.Context(), exclusive(5)); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the role's stale token gets %v, want ErrStale", err)
	}

	role.exec(t, fencesql.Schema) // as release 05156552 did
	if err := role.createSchema(t.Context()); sqlState(err) != "CF004" {
		t.Errorf("with two tables, CreateSchema returns %v, want CF004", err)
	}
	if err := role.guard(lock).Advance(t.Context(), exclusive(5)); sqlState(err) != "CF004" {
		t.Errorf("with two tables, the stale token gets %v, want CF004", err)
	}
}

func TestCreateSchemaAddsNoSecondTableToPublic(t *testing.T) {
	db := openPostgres(t)
	testenv.Must(t, db.asRoleWithSchema(t).createSchema(t.Context()))

	err := db.createSchema(t.Context())
	if sqlState(err) != "CF004" {
		t.Fatalf("CreateSchema returns %v, want CF004", err)
	}

	db.exec(t, regexp.MustCompile("CREATE TABLE public.*;").FindString(err.Error())) // the advice for programs that share no lock
	testenv.Must(t, db.createSchema(t.Context()))
}

// TestPausedHolderIsRefused checks that a paused holder is refused after the next holder has advanced the mark.
func TestPausedHolderIsRefused(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		if err := fencedWrite(t.Context(), g, exclusive(41)); err != nil {
			t.Fatal(err)
		}
		if err := g.Advance(t.Context(), exclusive(57)); err != nil {
			t.Fatal(err)
		}
		read := written(t, db)
		err := fencedWrite(t.Context(), g, exclusive(41))
		var stale *fence.StaleError
		if !errors.As(err, &stale) || stale.Token != exclusive(41) || stale.Mark.Write() != exclusive(57) {
			t.Errorf("the paused holder's write: %v, want a StaleError", err)
		}
		if now := written(t, db); len(now) != len(read) {
			t.Errorf("the refused write changed the table from %v to %v", read, now)
		}
		if err := fencedWrite(t.Context(), g, exclusive(57)); err != nil {
			t.Error(err)
		}
	})
}

// A mark that is stored in a row admits the same tokens as one in memory.
func TestRowKeepsTheMark(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		for seed := range uint64(6) {
			r := rand.New(rand.NewPCG(seed, 2))
			resource := fmt.Sprint(lock, seed)
			g := db.guard(resource)
			var mark fence.Mark
			for range 120 {
				token := randomToken(r, resource)
				next, want := mark.Admit(token)
				got := g.Advance(t.Context(), token)
				if !sameRefusal(got, want) {
					t.Fatalf("seed %d: %s after mark %q: SQL returns %v, fence.Mark %v", seed, token, mark, got, want)
				}
				mark = next
			}
		}
	})
}

func randomToken(r *rand.Rand, resource string) fence.Token {
	mode := []fence.Mode{fence.Exclusive, fence.Shared, fence.Shared}[r.IntN(3)]
	return granted(mode, 1+r.Int64N(12), func(f *fence.Fields) {
		f.Resource = resource
		if r.IntN(8) == 0 {
			f.Key = "other"
		}
		f.Key = fmt.Sprintf("q/%s/%s", mode, f.Key)
		if r.IntN(40) == 0 {
			f.Epoch += r.Uint64N(3)
		}
		if r.IntN(40) == 0 {
			f.Cluster--
		}
	})
}

// sameRefusal compares two errors. They contain the mark, so this also compares the stored rows.
func sameRefusal(got, want error) bool {
	var gotStale, wantStale *fence.StaleError
	if errors.As(want, &wantStale) {
		return errors.As(got, &gotStale) && gotStale.Token == wantStale.Token && gotStale.Mark == withoutDirectories(wantStale.Mark)
	}
	return (got == nil) == (want == nil) && errors.Is(got, fence.ErrIncomparable) == errors.Is(want, fence.ErrIncomparable) &&
		!errors.Is(got, fence.ErrStale)
}

// withoutDirectories returns the mark as it is stored: only with the last part of each key.
func withoutDirectories(m fence.Mark) fence.Mark {
	bare := func(t fence.Token) fence.Token {
		if t.IsZero() {
			return t
		}
		f := t.Fields()
		f.Key = t.Attempt()
		return granted(f.Mode, f.Revision, func(all *fence.Fields) { *all = f })
	}
	mark, err := fence.NewMark(bare(m.Write()), bare(m.All()))
	if err != nil {
		panic(err)
	}
	return mark
}

const (
	racers = 6
	rounds = 25
)

// raced returns the token of a racer in a round. The tokens of one round are close to each other, and higher than
// most of the round before.
func raced(racer, round int) fence.Token {
	mode := fence.Exclusive
	if (racer+round)%3 == 0 {
		mode = fence.Shared
	}
	return granted(mode, int64(1+round*racers+(racer*5+round)%racers))
}

func race(t *testing.T, attempt func(token fence.Token) error) {
	t.Helper()
	var wait sync.WaitGroup
	for racer := range racers {
		wait.Go(func() {
			for round := range rounds {
				if err := attempt(raced(racer, round)); err != nil && !errors.Is(err, fence.ErrStale) {
					t.Errorf("%s: %v", raced(racer, round), err)
				}
			}
		})
	}
	wait.Wait()
}

// checkHistory returns an error if a mark would not have admitted the writes in this order.
func checkHistory(tokens []fence.Token) error {
	var mark fence.Mark
	for i, token := range tokens {
		next, err := mark.Admit(token)
		if err != nil {
			return fmt.Errorf("write %d of %d: %w", i+1, len(tokens), err)
		}
		mark = next
	}
	if highest := int64(rounds * racers); mark.All().Revision() != highest {
		return fmt.Errorf("the highest token, %d, is missing in the writes up to %s", highest, mark.All())
	}
	return nil
}

func TestWritersRace(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		race(t, func(token fence.Token) error { return fencedWrite(t.Context(), g, token) })
		if err := checkHistory(written(t, db)); err != nil {
			t.Error(err)
		}
	})
}

// TestCheckBeforeTheTransactionIsNotEnough checks the token outside the transaction of the write. A stale write then
// succeeds, and checkHistory must find it.
func TestCheckBeforeTheTransactionIsNotEnough(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		unfenced := func(token fence.Token) {
			tx, err := db.BeginTx(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(write(t.Context(), tx, token), tx.Commit()); err != nil {
				t.Fatal(err)
			}
		}
		for _, token := range []fence.Token{exclusive(1), exclusive(racers * rounds)} { // both pass the check
			if err := g.Advance(t.Context(), token); err != nil {
				t.Fatal(err)
			}
		}
		unfenced(exclusive(racers * rounds))
		unfenced(exclusive(1))
		if err := checkHistory(written(t, db)); !errors.Is(err, fence.ErrStale) {
			t.Errorf("checkHistory returns %v for a stale write, want ErrStale", err)
		}
	})
}

// TestWritersRaceWithSerializationFailures tests isolation levels at which a conflict is an error. The failed
// transaction writes nothing, and its caller repeats it.
func TestWritersRaceWithSerializationFailures(t *testing.T) {
	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		t.Run(level.String(), func(t *testing.T) {
			db := prepared(t, openPostgres(t))
			g := db.guard(lock)
			race(t, func(token fence.Token) error {
				err := isolated(t.Context(), db, g, level, token)
				for isSerializationFailure(err) {
					err = isolated(t.Context(), db, g, level, token)
				}
				return err
			})
			if err := checkHistory(written(t, db)); err != nil {
				t.Error(err)
			}
		})
	}
}

func isolated(ctx context.Context, db database, g *fencesql.Guard, level sql.IsolationLevel, token fence.Token) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails if the transaction has ended
	if err := g.Admit(ctx, tx, token); err != nil {
		return err
	}
	if err := write(ctx, tx, token); err != nil {
		return err
	}
	return tx.Commit()
}

func isSerializationFailure(err error) bool {
	var failure *pgconn.PgError
	return errors.As(err, &failure) && failure.Code == "40001"
}

// TestSerializationFailureIsReported lets two transactions change the mark. The second must get a serialization
// failure and write nothing.
func TestSerializationFailureIsReported(t *testing.T) {
	db := prepared(t, openPostgres(t))
	g := db.guard(lock)
	if err := g.Advance(t.Context(), exclusive(5)); err != nil {
		t.Fatal(err)
	}
	second, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = second.Rollback() }()                                           // fails if the transaction has ended
	if _, err := second.ExecContext(t.Context(), `SELECT 1 FROM writes`); err != nil { // this takes the transaction's snapshot
		t.Fatal(err)
	}
	if err := fencedWrite(t.Context(), g, exclusive(6)); err != nil {
		t.Fatal(err)
	}
	if err := g.Admit(t.Context(), second, exclusive(7)); !isSerializationFailure(err) || errors.Is(err, fence.ErrStale) {
		t.Errorf("Admit in the second transaction: %v, want a serialization failure", err)
	}
	if err := second.Rollback(); err != nil {
		t.Fatal(err)
	}
	if err := fencedWrite(t.Context(), g, exclusive(7)); err != nil {
		t.Errorf("the repeated write: %v", err)
	}
}

// TestBusySQLiteIsReported writes to SQLite without a busy timeout. A conflict returns the driver's error and writes
// nothing, and a repetition succeeds.
func TestBusySQLiteIsReported(t *testing.T) {
	db := prepared(t, openSQLite(t, 0))
	g := db.guard(lock)
	err := g.Do(t.Context(), exclusive(6), func(tx *sql.Tx) error {
		if err := fencedWrite(t.Context(), g, exclusive(7)); err == nil || errors.Is(err, fence.ErrStale) {
			t.Errorf("a write during another transaction: %v, want the driver's error", err)
		}
		return write(t.Context(), tx, exclusive(6))
	})
	if err := errors.Join(err, fencedWrite(t.Context(), g, exclusive(7))); err != nil {
		t.Error(err)
	}
	if tokens := written(t, db); len(tokens) != 2 {
		t.Errorf("the table has the writes %v, want two", tokens)
	}
}

// TestAdvanceWaitsForARunningTransaction checks that Advance waits for the write with the older token. Afterwards,
// that write is readable.
func TestAdvanceWaitsForARunningTransaction(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		var wait sync.WaitGroup
		defer wait.Wait()
		err := g.Do(t.Context(), exclusive(5), func(tx *sql.Tx) error {
			wait.Go(func() {
				if err := g.Advance(t.Context(), exclusive(6)); err != nil {
					t.Error(err)
				}
				if tokens := written(t, db); len(tokens) != 1 {
					t.Errorf("after Advance, the table has the writes %v, want the one before it", tokens)
				}
			})
			return write(t.Context(), tx, exclusive(5))
		})
		if err != nil {
			t.Errorf("the write before Advance: %v", err)
		}
	})
}

func TestFailedWriteLeavesNothing(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		broken := errors.New("broken")
		fail := func(tx *sql.Tx) error { return errors.Join(write(t.Context(), tx, exclusive(9)), broken) }
		if err := g.Do(t.Context(), exclusive(9), fail); !errors.Is(err, broken) {
			t.Errorf("Do returned %v, want the write's error", err)
		}
		func() {
			defer func() { _ = recover() }()
			_ = g.Do(t.Context(), exclusive(9), func(tx *sql.Tx) error { panic(write(t.Context(), tx, exclusive(9))) })
		}()
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if err := fencedWrite(canceled, g, exclusive(9)); !errors.Is(err, context.Canceled) {
			t.Errorf("a write with a canceled context: %v", err)
		}
		if err := fencedWrite(t.Context(), g, exclusive(5)); err != nil { // token 9 has left neither a mark nor data
			t.Error(err)
		}
		if tokens := written(t, db); len(tokens) != 1 || tokens[0] != exclusive(5) {
			t.Errorf("the table has the writes %v, want only that of token 5", tokens)
		}
	})
}

func TestForeignTokensStoreNothing(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock, "0", "1")
		for what, change := range map[string]func(*fence.Fields){
			"another resource": func(f *fence.Fields) { f.Resource = "/other" },
			"an unknown slot":  func(f *fence.Fields) { f.Slot = "2" },
			"no slot":          func(f *fence.Fields) {},
		} {
			if err := fencedWrite(t.Context(), g, granted(fence.Exclusive, 5, change)); !errors.Is(err, fence.ErrIncomparable) {
				t.Errorf("a write with %s: %v, want ErrIncomparable", what, err)
			}
		}
		huge := granted(fence.Exclusive, 5, func(f *fence.Fields) { f.Slot, f.Epoch = "0", math.MaxUint64 })
		if err := fencedWrite(t.Context(), g, huge); err == nil {
			t.Error("the guard admits an epoch that does not fit into its column")
		}
		var marks int
		if err := db.QueryRowContext(t.Context(), `SELECT COUNT(*) FROM fence_marks`).Scan(&marks); err != nil || marks != 0 {
			t.Errorf("refused tokens left %d marks, %v", marks, err)
		}
		// The holders of two slots do not affect each other.
		for _, token := range []fence.Token{slot("1", 9), slot("0", 5), slot("1", 9), slot("0", 6)} {
			if err := fencedWrite(t.Context(), g, token); err != nil {
				t.Errorf("a write with token %s: %v", token, err)
			}
		}
		if err := fencedWrite(t.Context(), g, slot("0", 5)); !errors.Is(err, fence.ErrStale) {
			t.Errorf("a write of the former holder of slot 0: %v, want ErrStale", err)
		}
	})
}

func slot(name string, revision int64) fence.Token {
	return granted(fence.Exclusive, revision, func(f *fence.Fields) { f.Slot = name })
}

// Names that differ only in case are different locks.
func TestCaseMatters(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		other := strings.ToUpper(lock)
		lower := granted(fence.Exclusive, 5, func(f *fence.Fields) { f.Resource = other })
		if err := errors.Join(db.guard(lock).Advance(t.Context(), exclusive(9)), db.guard(other).Advance(t.Context(), lower)); err != nil {
			t.Error(err)
		}
	})
}

// MySQL lets a transaction write to a row that its snapshot does not have. The check must not read the snapshot.
func TestOldSnapshotAdmitsNoStaleToken(t *testing.T) {
	onEach(t, func(t *testing.T, db database) {
		g := db.guard(lock)
		if err := g.Advance(t.Context(), exclusive(5)); err != nil {
			t.Fatal(err)
		}
		tx, err := db.BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tx.Rollback() }() // fails if the transaction has ended
		var marks int
		if err := tx.QueryRowContext(t.Context(), `SELECT COUNT(*) FROM fence_marks`).Scan(&marks); err != nil {
			t.Fatal(err)
		}
		if err := g.Advance(t.Context(), exclusive(6)); err != nil {
			t.Fatal(err)
		}
		if err := g.Admit(t.Context(), tx, exclusive(5)); err == nil {
			t.Error("the former holder is admitted")
		}
	})
}
