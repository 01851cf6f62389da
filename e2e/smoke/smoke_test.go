// Package smoke tries each main use once, with real processes: three members with a secret and users, and clients with the
// least credentials. It needs neither root nor other programs, so it is part of make test.
package smoke

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/credentials"
)

// site is a protected cluster with the credentials of its clients.
type site struct {
	*harness.Protected
	app      string // may take locks, and write below /app/
	machines string // may take reboot slots
}

func TestMainUses(t *testing.T) {
	s := site{Protected: harness.StartProtected(t, 3)}
	s.app = s.NewCredentials(t, "app", "--locks", "--prefix", "/app/")
	s.machines = s.NewCredentials(t, "machines", "--role", "reboots")

	t.Run("fenced lock", s.testFencedLock)
	t.Run("election", s.testElection)
	t.Run("reboot in turn", s.testRebootInTurn)
	t.Run("restart in turn", s.testRestartInTurn)
	t.Run("lost leader", s.testLostLeader) // the last, because it leaves two members
}

// connect returns a client of the application.
func (s site) connect(t *testing.T) *clientv3.Client {
	t.Helper()
	folder, err := credentials.Read(s.app)
	testenv.Must(t, err)
	return harness.Connect(t, folder.Config())
}

// coordctl starts a command of the application.
func (s site) coordctl(t *testing.T, args ...string) *process {
	t.Helper()
	return start(t, s.Command(t, harness.Coordctl, append([]string{"--credentials", s.app}, args...)...))
}

// process is a command that runs in the background, at most until the test ends.
type process struct {
	*exec.Cmd
	t   *testing.T
	log string
}

func start(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{Cmd: cmd, t: t, log: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(p.log)
	testenv.Must(t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	testenv.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // it was killed, or the test has checked its end
		if t.Failed() {
			t.Logf("%s has printed:\n%s", cmd, p.output())
		}
	})
	return p
}

func (p *process) output() string { return string(harness.ReadFile(p.t, p.log)) }

// await waits for a whole line with a text, and returns the rest of that line.
func (p *process) await(text string) (rest string) {
	p.t.Helper()
	harness.Await(p.t, p.String()+" does not print "+text, func() (isWhole bool) {
		_, rest, _ = strings.Cut(p.output(), text)
		rest, _, isWhole = strings.Cut(rest, "\n")
		return isWhole
	})
	return rest
}

// wantExit waits for the end of the process.
func (p *process) wantExit(code int) {
	p.t.Helper()
	if err := p.Wait(); p.ProcessState.ExitCode() != code {
		p.t.Fatalf("%s: %v, want exit code %d", p, err, code)
	}
}
