// Package patroni runs Debian's Patroni with one PostgreSQL server, for tests of the store that holds its leader key.
package patroni

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// LeaderKey is the key that the primary holds with its lease. All keys of Patroni begin with /service/.
const LeaderKey = "/service/db/leader"

// nobody is the user and group of Patroni, because PostgreSQL refuses root.
const nobody = 65534

// settings has timeouts that outlast a busy machine.
const settings = `scope: db
name: one
restapi: {listen: "%[1]s", connect_address: "%[1]s"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 130, loop_wait: 1, retry_timeout: 60}
  initdb: [no-sync, {auth-local: trust}, {auth-host: md5}]
postgresql:
  listen: "%[2]s"
  connect_address: "%[2]s"
  bin_dir: %[3]s
  data_dir: %[4]s/data
  pgpass: %[4]s/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: %[4]s, fsync: "off", shared_buffers: 8MB}
`

// Node is one Patroni with its PostgreSQL.
type Node struct {
	t            *testing.T
	dir, bin     string
	api, address string    // of Patroni and of PostgreSQL
	process      *exec.Cmd // nil before Start
	written      int       // rows that PostgreSQL has acknowledged
}

// New returns a node that is not started yet, and that ends with the test. It skips the test without root or the programs.
func New(t *testing.T) *Node {
	t.Helper()
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "patroni")
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // the pattern is valid
	if len(servers) == 0 {
		testenv.Skip(t, "there is no PostgreSQL: apt-get install postgresql")
	}
	dir, err := os.MkdirTemp("", "patroni") // only root can enter t.TempDir
	testenv.Must(t, err)
	n := &Node{t: t, dir: dir, bin: filepath.Dir(servers[0]), api: harness.FreeAddress(t), address: harness.FreeAddress(t)}
	t.Cleanup(n.remove)
	testenv.Must(t, os.Chown(dir, nobody, nobody))
	n.WriteFile("log", nil)
	return n
}

// WriteFile writes a file that Patroni can read, such as ca.pem, and returns its path.
func (n *Node) WriteFile(name string, content []byte) string {
	n.t.Helper()
	file := filepath.Join(n.dir, name)
	harness.WriteFile(n.t, file, content)
	testenv.Must(n.t, os.Chown(file, nobody, nobody))
	return file
}

// Start runs Patroni with store, which is the section etcd3 of its YAML file, and waits until it leads. A second call
// replaces the process of Patroni, and leaves PostgreSQL running.
func (n *Node) Start(store string) {
	n.t.Helper()
	n.kill()
	file := n.WriteFile("patroni.yml", []byte(fmt.Sprintf(settings, n.api, n.address, n.bin, n.dir)+store+"\n"))
	log, err := os.OpenFile(filepath.Join(n.dir, "log"), os.O_WRONLY|os.O_APPEND, 0)
	testenv.Must(n.t, err)
	defer log.Close()
	process := n.command("patroni", file)
	process.Stdout, process.Stderr = log, log
	testenv.Must(n.t, process.Start())
	n.process = process
	n.Check("its start")
}

// Check waits until Patroni renews its leader key, and writes rows meanwhile. It fails the test if Patroni has ever demoted
// its primary, or if a write fails or is lost. The message names the step after which that happened.
func (n *Node) Check(after string) {
	n.t.Helper()
	const renewed = "the leader with the lock"
	before := strings.Count(n.Log(), renewed)
	harness.AwaitEvery(n.t, 500*time.Millisecond, "Patroni does not renew its leader key after "+after, func() bool {
		log := n.Log()
		if strings.Contains(strings.ToLower(log), "demot") {
			n.t.Fatalf("Patroni has demoted its primary after %s", after)
		}
		renewals := strings.Count(log, renewed)
		if renewals > 0 {
			n.write(after)
		}
		return renewals >= before+2 // the first may have begun before this call
	})
}

func (n *Node) write(after string) {
	n.t.Helper()
	const insert = "SET client_min_messages = error; CREATE TABLE IF NOT EXISTS t (); INSERT INTO t DEFAULT VALUES; SELECT count(*) FROM t"
	_, port, _ := strings.Cut(n.address, ":")
	out, err := n.command(filepath.Join(n.bin, "psql"), "-qAt", "-h", n.dir, "-p", port, "-U", "postgres", "-c", insert).CombinedOutput()
	n.written++
	if err != nil || strings.TrimSpace(string(out)) != strconv.Itoa(n.written) {
		n.t.Fatalf("write %d to PostgreSQL after %s: %v: %s", n.written, after, err, out)
	}
}

// Log returns what Patroni and PostgreSQL have logged since the first start.
func (n *Node) Log() string { return string(harness.ReadFile(n.t, filepath.Join(n.dir, "log"))) }

func (n *Node) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = n.dir, []string{"PATH=/usr/bin:/bin", "HOME=" + n.dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	return cmd
}

func (n *Node) kill() {
	if n.process != nil {
		_ = n.process.Process.Kill() // it may have ended
		_ = n.process.Wait()         // reports the signal
	}
}

func (n *Node) remove() {
	n.kill()
	if n.t.Failed() {
		const shownBytes = 8 << 10
		log := n.Log()
		n.t.Logf("the end of Patroni's log:\n%s", log[max(0, len(log)-shownBytes):])
	}
	_ = n.command(filepath.Join(n.bin, "pg_ctl"), "stop", "-D", "data", "-m", "immediate").Run() // it may never have started
	harness.RemoveAll(n.t, n.dir)
}
