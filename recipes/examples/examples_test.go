// Package examples tests the programs in its subdirectories against a real member.
package examples

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

func TestPrograms(t *testing.T) {
	bin := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", bin, "./...").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	for name, test := range map[string]func(*testing.T, string){
		"lock": testLock, "election": testElection, "semaphore": testSemaphore, "runonce": testRunOnce,
	} {
		t.Run(name, func(t *testing.T) { test(t, filepath.Join(bin, name)) })
	}
}

func testLock(t *testing.T, program string) {
	report := filepath.Join(t.TempDir(), "report.txt")
	endpoint := coorddtest.Start(t)
	for _, p := range startMany(t, 3, program, "-endpoints", endpoint, "-report", report) {
		p.wait(t)
	}
	written := read(t, report)
	token, err := fence.Parse(strings.TrimSpace(strings.TrimPrefix(written, "written with token ")))
	if err != nil {
		t.Fatalf("the report is %q: %v", written, err)
	}

	// The file has seen a later holder, as if the program had paused after it got the lock.
	fields := token.Fields()
	fields.Revision += 1000
	later, err := fence.New(fields)
	if err != nil {
		t.Fatal(err)
	}
	if err := (fencefile.File{Path: report, Resource: fields.Resource}).Advance(t.Context(), later); err != nil {
		t.Fatal(err)
	}
	stale := start(t, program, "-endpoints", endpoint, "-report", report)
	if err := stale.cmd.Wait(); err == nil || !stale.logged(t, fence.ErrStale.Error()) {
		t.Errorf("with a stale token, the program ended with %v and logged %q", err, read(t, stale.log))
	}
	if got := read(t, report); got != written {
		t.Errorf("a stale token changed the report to %q", got)
	}
}

func testElection(t *testing.T, program string) {
	endpoint := coorddtest.Start(t)
	election := recipes.NewElection(newSession(t, endpoint), "scheduler", nil)
	checkLeader := func(want string) {
		t.Helper()
		if leader, err := election.Leader(t.Context()); err != nil || string(leader.KV.Value) != want {
			t.Errorf("the leader is %v, %v; want %s", leader, err, want)
		}
	}
	first := start(t, program, "-endpoints", endpoint, "-address", "first")
	await(t, "the first leads", func() bool { return first.logged(t, "leading at first") })
	second := start(t, program, "-endpoints", endpoint, "-address", "second")
	await(t, "both campaign", func() bool { return contenders(t, election.Places) == 2 })
	checkLeader("first")

	first.stop(t)
	await(t, "the second leads", func() bool { return second.logged(t, "leading at second") })
	checkLeader("second")
	second.stop(t)
	if n := contenders(t, election.Places); n != 0 {
		t.Errorf("the stopped programs left %d candidates", n)
	}
}

func testSemaphore(t *testing.T, program string) {
	endpoint := coorddtest.Start(t)
	downloads := recipes.NewSemaphore(newSession(t, endpoint), "downloads", nil)
	holders := startMany(t, 3, program, "-endpoints", endpoint)
	for _, p := range holders {
		await(t, "three download", func() bool { return p.logged(t, "downloading") })
	}
	fourth := start(t, program, "-endpoints", endpoint)
	await(t, "the fourth waits", func() bool { return contenders(t, downloads.Places) == 4 })
	if fourth.logged(t, "downloading") {
		t.Error("four programs download")
	}

	holders[0].stop(t)
	await(t, "the fourth downloads", func() bool { return fourth.logged(t, "downloading") })
	for _, p := range append(holders[1:], fourth) {
		p.stop(t)
	}
	if n := contenders(t, downloads.Places); n != 0 {
		t.Errorf("the stopped programs left %d holders", n)
	}
}

func testRunOnce(t *testing.T, program string) {
	day, runs := time.Now().UTC().Day(), 0
	for _, p := range startMany(t, 3, program, "-endpoints", coorddtest.Start(t)) {
		p.wait(t)
		if p.logged(t, "cleaning up") {
			runs++
		}
	}
	if runs == 2 && time.Now().UTC().Day() != day {
		return // once before midnight, and once after it
	}
	if runs != 1 {
		t.Errorf("the job ran %d times", runs)
	}
}

// process is a running example. log is the file with its output.
type process struct {
	cmd *exec.Cmd
	log string
}

func start(t *testing.T, program string, args ...string) process {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return process{cmd, log.Name()}
}

func startMany(t *testing.T, n int, program string, args ...string) (all []process) {
	t.Helper()
	for range n {
		all = append(all, start(t, program, args...))
	}
	return all
}

func (p process) logged(t *testing.T, text string) bool {
	t.Helper()
	return strings.Contains(read(t, p.log), text)
}

// wait waits until the process has ended with success.
func (p process) wait(t *testing.T) {
	t.Helper()
	if err := p.cmd.Wait(); err != nil {
		t.Errorf("the program ended with %v:\n%s", err, read(t, p.log))
	}
}

func (p process) stop(t *testing.T) {
	t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.wait(t)
}

func newSession(t *testing.T, endpoint string) *recipes.Session {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	session, err := recipes.NewSession(t.Context(), client, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = session.Close() })
	return session
}

// contenders returns the number of holders and waiters that list finds.
func contenders(t *testing.T, list func(context.Context) ([]recipes.Place, error)) int {
	t.Helper()
	all, err := list(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
