package databases

import (
	"fmt"
	"math"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/recipes/fence"
)

// checkSortKeys lets holders write in the order of their grants. Each may write twice, and none after a later one.
func checkSortKeys(t *testing.T, write func(sortKey, text string) bool, read func() string) {
	t.Helper()
	var earlier []string
	for _, grant := range []fence.Fields{
		{Revision: 8}, {Revision: 10}, {Revision: 1 << 53}, {Revision: 1<<53 + 1}, {Epoch: 9, Revision: 2}, {Epoch: 10, Revision: 1},
		{Epoch: math.MaxUint64, Revision: math.MaxInt64 - 1}, {Epoch: math.MaxUint64, Revision: math.MaxInt64},
	} {
		key := granted(fence.Exclusive, grant.Revision, func(f *fence.Fields) { f.Epoch = grant.Epoch }).SortKey()
		for range 2 {
			if !write(key, "by "+key) {
				t.Errorf("the holder of %s is refused", key)
			}
		}
		for _, former := range earlier {
			if write(former, "late") {
				t.Errorf("%s writes after %s", former, key)
			}
		}
		if text := read(); text != "by "+key {
			t.Errorf("after %s, the text is %q", key, text)
		}
		earlier = append(earlier, key)
	}
}

// checkSQLOfTheManual runs the manual's statements on a table whose column has a collation, or the default one for "".
func checkSQLOfTheManual(t *testing.T, db database, collation string) {
	t.Helper()
	alter, update, _ := strings.Cut(doccode.Find(t, "fencing", "ALTER TABLE report"), ";")
	if collation != "" {
		alter = strings.Replace(alter, " NOT NULL", " COLLATE "+collation+" NOT NULL", 1)
	}
	db.exec(t, `CREATE TABLE report (id INTEGER PRIMARY KEY, text TEXT)`)
	defer db.exec(t, `DROP TABLE report`)
	db.exec(t, `INSERT INTO report VALUES (1, 'empty')`)
	db.exec(t, alter)
	checkSortKeys(t, func(sortKey, text string) bool {
		result, err := db.ExecContext(t.Context(), db.numbered(update), text, sortKey, 1, sortKey)
		if err != nil {
			t.Fatal(err)
		}
		rows, err := result.RowsAffected()
		if err != nil {
			t.Fatal(err)
		}
		return rows == 1
	}, func() (text string) {
		if err := db.QueryRowContext(t.Context(), `SELECT text FROM report`).Scan(&text); err != nil {
			t.Fatal(err)
		}
		return text
	})
}

func TestSQLOfTheManual(t *testing.T) {
	onEach(t, func(t *testing.T, db database) { checkSQLOfTheManual(t, db, "") })
}

func TestSortKeysInOtherCollations(t *testing.T) {
	t.Run("postgres", func(t *testing.T) {
		db := openPostgres(t)
		for i, locale := range []string{"da", "et", "ar", "ja", "en-u-kn-true", "en-u-ka-shifted-kr-latn-digit"} {
			db.exec(t, fmt.Sprintf(`CREATE COLLATION c%d (provider = icu, locale = '%s')`, i, locale))
			checkSQLOfTheManual(t, db, fmt.Sprint("c", i))
		}
	})
	t.Run("mysql", func(t *testing.T) {
		db := openMySQL(t, mySQL)
		for _, collation := range []string{"utf8mb4_bin", "utf8mb4_danish_ci", "latin1_swedish_ci", "latin2_czech_cs", "utf16_unicode_ci"} {
			checkSQLOfTheManual(t, db, collation)
		}
	})
}

func TestRedisScriptOfTheManual(t *testing.T) {
	socket := redis.need(t) + "/socket"
	call := func(command ...string) string {
		out, err := exec.CommandContext(t.Context(), "redis-cli", append([]string{"-e", "-s", socket}, command...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.TrimSpace(string(out))
	}
	call("DEL", "report", "draft")
	script := doccode.Find(t, "fencing", "if (redis.call")
	checkSortKeys(t, func(sortKey, text string) bool { return call("EVAL", script, "1", "report", sortKey, text) == "1" },
		func() string { return call("HGET", "report", "text") })

	// Without a text, the script only raises the mark.
	former, next := exclusive(1).SortKey(), exclusive(2).SortKey()
	got := []string{
		call("EVAL", script, "1", "draft", former, "first"), call("EVAL", script, "1", "draft", next),
		call("EVAL", script, "1", "draft", former, "late"), call("EVAL", script, "1", "draft", former), call("HGET", "draft", "text"),
	}
	if want := []string{"1", "1", "0", "0", "first"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
