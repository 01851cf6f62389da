package databases

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestFenceTransaction runs the tests of Python's fence_transaction and Node's fenceTransaction, which are in testdata. They
// use real holds, and each driver and framework that the guide names.
func TestFenceTransaction(t *testing.T) {
	if err := exec.Command(python, "-c", "import aiomysql, asyncpg, django, MySQLdb, psycopg2, sqlalchemy").Run(); err != nil {
		testenv.Skip(t, "%v: apt-get install python3-aiomysql python3-asyncpg python3-django python3-mysqldb python3-psycopg2 python3-sqlalchemy", err)
	}
	testenv.NeedProgram(t, "node")
	libraries := installLibraries(t)

	for language, command := range map[string]string{
		"Python": python + " fence_transaction.py",
		"Node":   "node --test-reporter=spec fence_transaction.mjs",
	} {
		t.Run(language, func(t *testing.T) {
			store := harness.StartProtected(t, 1)
			credentials := store.NewCredentials(t, "teller", "--locks")

			onEachServer(t, func(t *testing.T, db database) {
				t.Log(db.shell(t, libraries, command, "COORDD_CREDENTIALS="+credentials))
			})
		})
	}
}

// A new holder reads in a fenced transaction and rolls it back, as SQLAlchemy does by default, which leaves no mark. A former
// holder whose lease has expired then wakes up. If it could write, the new holder would overwrite that write without seeing it.
func TestFormerHolderAfterARolledBackRead(t *testing.T) {
	libraries := installLibraries(t)

	for _, language := range []string{"Python", "Node"} {
		t.Run(language, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, db database) {
				credentials := harness.StartProtected(t, 1).NewCredentials(t, "teller", "--lock-prefix", "account")
				withBalances(t, db)

				former := startHolder(t, language, libraries, credentials, db, holderTTLVariable+"=2")
				testenv.Must(t, local.Signal(former.cmd.Process, syscall.SIGSTOP))
				next := startHolder(t, language, libraries, credentials, db)
				next.want(t, "200 0", "peek", theDatabase, 0)

				testenv.Must(t, former.cmd.Process.Signal(syscall.SIGCONT))
				former.want(t, "410", "write", theDatabase, 1)
				next.want(t, "200", "write", theDatabase, 1)
				checkBalances(t, db, 1)
			})
		})
	}
}
