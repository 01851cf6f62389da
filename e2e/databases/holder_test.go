package databases

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// holder is a process in Go, Python or Node that takes the lock "account", prints "holding", and then obeys commands. Like a
// program that was paused, it never looks whether it still has the lock.
//
// A command is the line "VERB TARGET AMOUNT", and its target is "database" or the URL of a replica. The verbs are:
//
//	read   reads the balance, and ignores the amount
//	peek   is read from the database, with a rollback instead of the commit. Only Python and Node have it.
//	write  sets the balance
//	pause  is write to the database. Before it commits, it sets an idle timeout of 1 s, prints "paused" and reads a line.
//
// The answer is a status of HTTP: 200, with the balance for read, 412 for a stale token, or 410 for a lost hold.
type holder struct {
	language string
	cmd      *exec.Cmd
	stdin    io.Writer
	stdout   *bufio.Scanner
}

const (
	theDatabase      = "database"
	python           = "/usr/bin/python3"
	goHolderVariable = "E2E_HOLDER_DATABASE" // the driver, a space, and the data source

	// holderTTLVariable sets the seconds for Python and Node. Their default is so long that no renewal tells them of a break.
	holderTTLVariable = "E2E_HOLDER_TTL"
)

// installLibraries returns a directory in which Python and Node find our libraries and the database drivers.
func installLibraries(t *testing.T) (dir string) {
	t.Helper()
	root, dir := testenv.Root(t), t.TempDir()
	tsc := testenv.NeedProgram(t, root+"/recipes/node/node_modules/.bin/tsc")
	if err := exec.Command(python, "-c", "import psycopg, pymysql").Run(); err != nil {
		testenv.Skip(t, "%v: apt-get install python3-psycopg python3-pymysql", err)
	}
	if _, err := os.Stat("node_modules/pg"); err != nil {
		testenv.Skip(t, "%v: make e2e/databases/node_modules", err)
	}

	library := filepath.Join(dir, "node_modules/coordd")
	harness.RunInRoot(t, "cp", "-R", "e2e/databases/node_modules", "e2e/databases/testdata/.", "recipes/python/coordd", dir)
	harness.RunInRoot(t, tsc, "--project", "recipes/node", "--outDir", library+"/dist")
	harness.RunInRoot(t, "cp", "recipes/node/package.json", library)
	return dir
}

// startHolder returns when the holder has the lock. dir is from installLibraries.
func startHolder(t *testing.T, language, dir, credentials string, db database, env ...string) holder {
	t.Helper()
	argv := map[string][]string{
		"Go":     {must.Get(os.Executable())},
		"Python": {python, "holder.py"},
		"Node":   {testenv.NeedProgram(t, "node"), "holder.mjs"},
	}[language]
	cmd := harness.Command(t, argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(harness.BareEnviron("COORDD_CREDENTIALS="+credentials, goHolderVariable+"="+db.driver+" "+db.dsn), db.env, env)

	h := holder{language, cmd, must.Get(cmd.StdinPipe()), bufio.NewScanner(must.Get(cmd.StdoutPipe()))}
	harness.Background(t, cmd)
	if answer := h.answer(t); answer != "holding" {
		t.Fatalf("the holder in %s prints %q", language, answer)
	}
	return h
}

func (h holder) send(t *testing.T, verb, target string, amount int) {
	t.Helper()
	_, err := fmt.Fprintln(h.stdin, verb, target, amount)
	testenv.Must(t, err)
}

func (h holder) answer(t *testing.T) string {
	t.Helper()
	if !h.stdout.Scan() {
		t.Fatalf("the holder in %s has exited", h.language)
	}
	return h.stdout.Text()
}

func (h holder) want(t *testing.T, want, verb, target string, amount int) {
	t.Helper()
	h.send(t, verb, target, amount)
	if got := h.answer(t); got != want {
		t.Fatalf("%s %s %d in %s: got %q, want %q", verb, target, amount, h.language, got, want)
	}
}

// holdInGo is the holder in Go. It uses fencesql where the others use coordd_fence.
func holdInGo() {
	driver, dsn, _ := strings.Cut(os.Getenv(goHolderVariable), " ")
	db := database{DB: must.Get(sql.Open(driver, dsn)), isMySQL: driver == "mysql"}
	client := must.Get(recipes.Connect(context.Background(), ""))

	log.Fatal(recipes.Locker{TTLSeconds: 60}.WithLock(context.Background(), client, "account", func(_ context.Context, token fence.Token) error {
		fmt.Println("holding")
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			words := strings.Fields(lines.Text())
			verb, target, amount := words[0], words[1], words[2]
			switch {
			case target == theDatabase:
				fmt.Println(inDatabase(db, token, verb, amount, lines))
			case verb == "read":
				fmt.Println(callHTTP("GET", target, accountSecret, token, ""))
			default:
				fmt.Println(callHTTP("PUT", target, accountSecret, token, amount)[:3])
			}
		}
		return io.EOF
	}))
}

func inDatabase(db database, token fence.Token, verb, amount string, lines *bufio.Scanner) (answer string) {
	idleTimeout := "SET idle_in_transaction_session_timeout = '1s'"
	if db.isMySQL {
		idleTimeout = "SET wait_timeout = 1"
	}

	var balance string
	err := db.guard(accountLock).Do(context.Background(), token, func(tx *sql.Tx) error {
		if verb == "read" {
			return tx.QueryRow("SELECT COALESCE(MAX(amount), 0) FROM balances").Scan(&balance)
		}

		_, err := tx.Exec(db.numbered("INSERT INTO balances (amount, token, number) VALUES (?, ?, 0)"), amount, token.String())
		if err != nil || verb != "pause" {
			return err
		}
		_, err = tx.Exec(idleTimeout)
		fmt.Println("paused")
		lines.Scan()
		return err
	})

	switch {
	case errors.Is(err, fence.ErrStale):
		return "412"
	case err != nil:
		return fmt.Sprintf("500 %q", err)
	}
	return strings.TrimSpace("200 " + balance)
}
