package databases

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// server is a database server that the tests share. It has a temporary directory, listens only on a Unix socket in it,
// and needs no password. The first test that needs it starts it.
type server struct {
	programs string // pattern of the server's program
	install  string // how to get it
	// commands returns the command that makes the data directory, if one is needed, and that of the server.
	commands func(program, dir string) (prepare, serve []string)
	ping     func(dir string) error
	patch    func(program []byte) []byte // if set, the server runs from a changed copy of its program

	once    sync.Once
	missing error
	err     error
	dir     string
	cmd     *exec.Cmd
}

var postgres = &server{
	programs: "/usr/lib/postgresql/*/bin/postgres", install: "apt-get install postgresql",
	commands: func(program, dir string) (prepare, serve []string) {
		return []string{filepath.Join(filepath.Dir(program), "initdb"), "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync"},
			[]string{program, "-D", "data", "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off"}
	},
	ping: func(dir string) error { return ping("pgx", postgresDSN(dir)) },
}

var mariaDB = &server{
	programs: "/usr/sbin/mariadbd", install: "apt-get install mariadb-server-core",
	commands: func(program, dir string) (prepare, serve []string) {
		return []string{"mariadb-install-db", "--no-defaults", "--datadir=" + dir + "/data", "--auth-root-authentication-method=normal", "--skip-test-db"},
			mysqlCommand(program, dir)
	},
	ping: pingMySQL,
}

// olderMariaDB stands for the versions that lack innodb_snapshot_isolation, which Debian no longer has. It is a copy of the
// server's program in which that variable has another name.
var olderMariaDB = &server{
	programs: mariaDB.programs, install: mariaDB.install, commands: mariaDB.commands, ping: pingMySQL,
	patch: func(program []byte) []byte {
		return bytes.ReplaceAll(program, []byte("snapshot_isolation"), []byte("renamed_in_testing"))
	},
}

var mySQL = &server{
	programs: "../../bin/mysql/bin/mysqld", install: "micromamba create -p bin/mysql -c conda-forge mysql-server",
	commands: func(program, dir string) (prepare, serve []string) {
		return append(mysqlCommand(program, dir), "--initialize-insecure"), append(mysqlCommand(program, dir), "--mysqlx=OFF", "--skip-log-bin")
	},
	ping: pingMySQL,
}

var redis = &server{
	programs: "/usr/bin/redis-server", install: "apt-get install redis-server",
	commands: func(program, _ string) (prepare, serve []string) {
		return nil, []string{program, "--port", "0", "--unixsocket", "socket", "--save", ""}
	},
	ping: func(dir string) error { return exec.Command("redis-cli", "-s", dir+"/socket", "ping").Run() },
}

func mysqlCommand(program, dir string) []string {
	return []string{program, "--no-defaults", "--datadir=" + dir + "/data", "--socket=" + dir + "/socket", "--skip-networking",
		"--tmpdir=" + dir, "--innodb-flush-log-at-trx-commit=0", "--user=root"}
}

func postgresDSN(dir string) string { return "host=" + dir + " user=postgres dbname=postgres" }
func mysqlDSN(dir string) string    { return "root@unix(" + dir + "/socket)/" }
func pingMySQL(dir string) error    { return ping("mysql", mysqlDSN(dir)) }

func ping(driver, dsn string) error {
	db, err := sql.Open(driver, dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	return db.Ping()
}

func TestMain(m *testing.M) {
	if os.Getenv(goHolderVariable) != "" {
		holdInGo()
		return
	}

	harness.Main(m)
	failed := false
	for _, s := range []*server{postgres, mariaDB, olderMariaDB, mySQL, redis} {
		if err := s.stop(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}

// need returns the directory of the running server.
func (s *server) need(t *testing.T) string {
	t.Helper()
	s.once.Do(func() {
		found, _ := filepath.Glob(s.programs) // the pattern is valid
		if len(found) == 0 {
			s.missing = fmt.Errorf("there is no %s: %s", s.programs, s.install)
			return
		}
		s.err = s.start(found[len(found)-1])
	})
	testenv.Need(t, s.missing)
	if s.err != nil {
		t.Fatal(s.err)
	}
	return s.dir
}

func (s *server) start(program string) (err error) {
	if program, err = filepath.Abs(program); err != nil {
		return err
	}
	if s.dir, err = os.MkdirTemp("", "db"); err != nil { // short: a socket's path has 107 bytes at most
		return err
	}
	if s.patch != nil {
		if program, err = s.patchedCopy(program); err != nil {
			return err
		}
	}
	attributes, err := s.attributes()
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	command := func(argv []string) *exec.Cmd {
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.SysProcAttr, cmd.Dir, cmd.Stdout, cmd.Stderr = attributes, s.dir, log, log
		return cmd
	}
	prepare, serve := s.commands(program, s.dir)
	if err := s.launch(command, prepare, serve); err != nil {
		said, _ := os.ReadFile(log.Name()) // only for the message
		return fmt.Errorf("%s: %w: %s", program, err, said)
	}
	return nil
}

func (s *server) patchedCopy(program string) (string, error) {
	original, err := os.ReadFile(program)
	if err != nil {
		return "", err
	}

	// A child that another goroutine forks meanwhile would keep the copy open for writing, and so keep it from running.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	path := filepath.Join(s.dir, filepath.Base(program))
	return path, os.WriteFile(path, s.patch(original), 0o700)
}

// launch prepares the data, starts the server, and waits until it answers.
func (s *server) launch(command func([]string) *exec.Cmd, prepare, serve []string) error {
	if prepare != nil {
		if err := command(prepare).Run(); err != nil {
			return err
		}
	}
	cmd, started := command(serve), make(chan error)
	go func() {
		runtime.LockOSThread() // Linux kills the server when this thread ends
		started <- cmd.Start()
		select {}
	}()
	if err := <-started; err != nil {
		return err
	}
	s.cmd = cmd
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for {
		if err := s.ping(s.dir); err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// attributes lets PostgreSQL, which refuses root, run as nobody. That user gets the directory.
func (s *server) attributes() (*syscall.SysProcAttr, error) {
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if s != postgres || os.Geteuid() != 0 {
		return attributes, nil
	}
	account, err := user.Lookup("nobody")
	if err != nil {
		return nil, err
	}
	uid, errUID := strconv.ParseUint(account.Uid, 10, 32)
	gid, errGID := strconv.ParseUint(account.Gid, 10, 32)
	if err := errors.Join(errUID, errGID, os.Chown(s.dir, int(uid), int(gid))); err != nil {
		return nil, err
	}
	attributes.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return attributes, nil
}

func (s *server) stop() error {
	var err error
	if s.cmd != nil {
		err = errors.Join(s.cmd.Process.Signal(syscall.SIGTERM), s.cmd.Wait())
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}
