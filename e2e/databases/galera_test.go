package databases

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
)

const galeraLibrary = "/usr/lib/galera/libgalera_smm.so"

// startGaleraNode starts a node of a Galera cluster on loopback. Without a first node, it founds the cluster.
func startGaleraNode(t *testing.T, address, firstAddress string, first *server) *server {
	t.Helper()
	node := &server{programs: mariaDB.programs, install: mariaDB.install}
	node.ping = pingMySQL
	node.commands = func(program, dir string) (prepare, serve []string) {
		prepare, _ = mariaDB.commands(program, dir)
		if first != nil {
			prepare = withStateOf(t, first, prepare)
		}

		return prepare, []string{
			program, "--no-defaults", "--user=root", "--datadir=" + dir + "/data", "--socket=" + dir + "/socket", "--tmpdir=" + dir,
			"--skip-networking", "--binlog-format=ROW", "--innodb-autoinc-lock-mode=2", "--innodb-flush-log-at-trx-commit=0",
			"--wsrep-on", "--wsrep-provider=" + galeraLibrary, "--wsrep-sst-method=skip",
			"--wsrep-node-address=" + address, "--wsrep-cluster-address=gcomm://" + firstAddress,
			"--wsrep-provider-options=gmcast.listen_addr=tcp://" + address + ";ist.recv_addr=" + harness.FreeAddress(t) +
				";gcache.size=32M;evs.suspect_timeout=PT1M;evs.inactive_timeout=PT2M;evs.install_timeout=PT90S",
		}
	}

	t.Cleanup(func() { testenv.Must(t, node.stop()) })
	dir := node.need(t)
	admin := open(t, "mysql", mysqlDSN(dir))
	harness.Await(t, "a node of Galera is not ready", func() bool { return galeraStatus(t, admin, "wsrep_local_state_comment") == "Synced" })
	return node
}

// withStateOf extends the command that makes an empty data directory, so that the node seems to have left the new cluster of another
// one. That spares the transfer of a snapshot, which needs further programs.
func withStateOf(t *testing.T, first *server, prepare []string) []string {
	t.Helper()
	cluster := galeraStatus(t, open(t, "mysql", mysqlDSN(first.dir)), "wsrep_cluster_state_uuid")
	state := fmt.Sprintf("version: 2.1\nuuid: %s\nseqno: 1\n", cluster)
	return append([]string{"sh", "-c", `"$@" && printf %s "$0" >data/grastate.dat`, state}, prepare...)
}

func galeraStatus(t *testing.T, db database, name string) (value string) {
	t.Helper()
	testenv.Must(t, db.QueryRowContext(t.Context(), "SHOW STATUS LIKE '"+name+"'").Scan(&name, &value))
	return value
}

// openGalera returns one database with coordd_fence, through each of two writable nodes.
func openGalera(t *testing.T) (one, two database) {
	t.Helper()
	if _, err := os.Stat(galeraLibrary); err != nil {
		testenv.Need(t, fmt.Errorf("%w: apt-get install galera-4", err))
	}

	address := harness.FreeAddress(t)
	first := startGaleraNode(t, address, "", nil)
	other := startGaleraNode(t, harness.FreeAddress(t), address, first)

	one = withRoutine(t, openMySQL(t, first))
	one.exec(t, "CREATE TABLE invoices (id INT AUTO_INCREMENT PRIMARY KEY, revision BIGINT NOT NULL)")
	one.exec(t, "CREATE TABLE imports (id INT AUTO_INCREMENT PRIMARY KEY, n INT)")

	open(t, "mysql", mysqlDSN(other.dir)+"?wsrep_sync_wait=15").exec(t, "SELECT 1 FROM "+one.name+".imports")
	return one, one.reopen(t, mysqlDSN(other.dir)+one.name)
}

// bill runs a fenced transaction that conflicts with no other one, except through the fence.
func bill(t *testing.T, db database, check check, token fence.Token) *sql.Tx {
	t.Helper()
	tx := must.Get(db.BeginTx(t.Context(), nil))
	if err := check(t, db, tx, token); err != nil {
		testenv.Must(t, tx.Rollback())
		return nil
	}

	must.Get(tx.ExecContext(t.Context(), "INSERT INTO invoices (revision) VALUES (?)", token.Revision()))
	return tx
}

func TestGalera(t *testing.T) {
	one, two := openGalera(t)
	upToDate := two.reopen(t, two.dsn+"?wsrep_sync_wait=15")
	invoices := func(token fence.Token) int64 {
		return upToDate.number(t, fmt.Sprint("SELECT COUNT(*) FROM invoices WHERE revision = ", token.Revision()))
	}

	revision := int64(0)
	nextHolder := func() fence.Token {
		revision++
		token := exclusive(revision)
		testenv.Must(t, one.guard(lock).Advance(t.Context(), token))
		invoices(token) // the other node has the mark after this
		return token
	}

	for name, check := range checks {
		t.Run(name+" lets one of two concurrent transactions commit", func(t *testing.T) {
			token := nextHolder()
			winner, loser := bill(t, one, check, token), bill(t, two, check, token)
			testenv.Must(t, winner.Commit())
			if err := loser.Commit(); sqlState(err) != "40001" {
				t.Errorf("the second commit returns %v, want 40001", err)
			}
			if n := invoices(token); n != 1 {
				t.Errorf("there are %d invoices, want 1", n)
			}
		})

		t.Run(name+" refuses a former holder on a node that is behind", func(t *testing.T) {
			former := nextHolder()
			one.exec(t, "INSERT INTO imports (n) SELECT seq FROM seq_1_to_50000") // the other node applies this first
			revision++
			testenv.Must(t, bill(t, one, check, exclusive(revision)).Commit())

			if tx := bill(t, two, check, former); tx != nil && tx.Commit() == nil {
				t.Error("the former holder has committed after its successor")
			}
			if n := invoices(former); n != 0 {
				t.Errorf("the former holder has written %d invoices", n)
			}
		})
	}

	for _, value := range []string{"OFF", "ON"} {
		local := two.reopen(t, two.dsn+"?innodb_snapshot_isolation="+value)
		for name, check := range checks {
			name += " with snapshot isolation " + value

			t.Run(name+" refuses a snapshot that lacks the other node's transaction", func(t *testing.T) {
				token := nextHolder()
				tx := must.Get(local.BeginTx(t.Context(), nil))
				countRows(t, tx, "invoices")
				testenv.Must(t, bill(t, one, check, token).Commit())
				invoices(token) // this node has the transaction after this

				if err := check(t, local, tx, token); sqlState(err) != "40001" {
					t.Errorf("the fence returns %v, want 40001", err)
				}
				testenv.Must(t, tx.Rollback())
				testenv.Must(t, bill(t, local, check, token).Commit())
			})

			t.Run(name+" hides no row of the other node after a write", func(t *testing.T) {
				token := nextHolder()
				tx := must.Get(local.BeginTx(t.Context(), nil))
				must.Get(tx.ExecContext(t.Context(), "INSERT INTO imports (n) VALUES (0)"))
				testenv.Must(t, bill(t, one, check, token).Commit())
				invoices(token)
				testenv.Must(t, check(t, local, tx, token))

				one.exec(t, "INSERT INTO invoices (revision) VALUES (0)")
				want := upToDate.number(t, "SELECT COUNT(*) FROM invoices")
				if got := countRows(t, tx, "invoices"); got != want {
					t.Errorf("the first read sees %d of %d invoices", got, want)
				}
				testenv.Must(t, tx.Commit())
			})
		}
	}

	t.Run("Advance outlasts a conflict", func(t *testing.T) {
		former := nextHolder()
		one.exec(t, "INSERT INTO imports (n) SELECT seq FROM seq_1_to_50000")
		testenv.Must(t, one.guard(lock).Advance(t.Context(), former))

		revision++
		testenv.Must(t, two.guard(lock).Advance(t.Context(), exclusive(revision)))
		if err := one.guard(lock).Advance(t.Context(), former); !errors.Is(err, fence.ErrStale) {
			t.Errorf("the former holder gets %v, want ErrStale", err)
		}
	})
}
