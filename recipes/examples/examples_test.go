//go:build !race

// Package examples tests the programs in its subdirectories against a member with a secret. Each has only the
// credentials that docs/reference/recipes.md names.
package examples

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

func TestPrograms(t *testing.T) {
	bin := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", bin, "./...").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	store := startStore(t)
	for _, c := range []struct {
		name, lockPrefix string
		test             func(t *testing.T, program, folder string)
	}{
		{"lock", "report", testLock},
		{"election", "scheduler", testElection},
		{"forward", "web", testForward},
		{"semaphore", "downloads", testSemaphore},
		{"runonce", "cleanup", testRunOnce},
	} {
		t.Run(c.name, func(t *testing.T) {
			if flag := "`--lock-prefix " + c.lockPrefix + "`"; !strings.Contains(read(t, "../../docs/reference/recipes.md"), flag) {
				t.Errorf("docs/reference/recipes.md does not name %s", flag)
			}
			c.test(t, filepath.Join(bin, c.name), store.newCredentials(t, c.lockPrefix))
		})
	}
}

// The workers of docs/guides/shards.md need only the names below "mail".
func TestShareWithTheLeastCredentials(t *testing.T) {
	client, err := recipes.Connect(t.Context(), startStore(t).newCredentials(t, "mail/"))
	testenv.Must(t, err)
	defer client.Close()

	work := func(context.Context, int, fence.Token) error { return nil }
	testenv.Must(t, recipes.Share(t.Context(), client, "mail", 4, work))
	if err := recipes.Share(t.Context(), client, "post", 4, work); err == nil || !strings.Contains(err.Error(), "--lock-prefix post/") {
		t.Errorf("for a name that is not permitted, the error is %v", err)
	}
}

// store is a running member with a secret.
type store struct{ endpoint, secretFile string }

func startStore(t *testing.T) store {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	testenv.Must(t, os.WriteFile(file, []byte(secret.New()), 0o600))
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: testenv.Program(t, "coordd"), Size: 1, Dir: t.TempDir(), SecretFile: file})
	testenv.Must(t, err)
	t.Cleanup(c.Kill)
	return store{c.Members[0].ClientURL, file}
}

// newCredentials returns the folder of a new user, who may take only the locks with a prefix.
func (s store) newCredentials(t *testing.T, lockPrefix string) string {
	t.Helper()
	return s.newUser(t, strings.TrimSuffix(lockPrefix, "/"), "--lock-prefix", lockPrefix)
}

// newUser returns the folder of a new user with the rights of some flags.
func (s store) newUser(t *testing.T, name string, rights ...string) string {
	t.Helper()
	folder := filepath.Join(t.TempDir(), "credentials")
	args := []string{
		"--endpoints", s.endpoint, "--secret-file", s.secretFile, "--command-timeout=1m", "--dial-timeout=1m",
		"credentials", "new", name, "--dir", folder,
	}
	start(t, testenv.Program(t, "coordctl"), append(args, rights...)...).wait(t)
	return folder
}

func testLock(t *testing.T, program, folder string) {
	report := filepath.Join(t.TempDir(), "report.txt")
	for _, p := range startMany(t, 3, program, "-credentials", folder, "-report", report) {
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
	stale := start(t, program, "-credentials", folder, "-report", report)
	if err := stale.cmd.Wait(); err == nil || !stale.logged(t, fence.ErrStale.Error()) {
		t.Errorf("with a stale token, the program ended with %v and logged %q", err, read(t, stale.log))
	}
	if got := read(t, report); got != written {
		t.Errorf("a stale token changed the report to %q", got)
	}
}

func testElection(t *testing.T, program, folder string) {
	election := recipes.NewElection(newSession(t, folder), "scheduler", nil)
	checkLeader := func(want string) {
		t.Helper()
		if leader, err := election.Leader(t.Context()); err != nil || string(leader.KV.Value) != want {
			t.Errorf("the leader is %v, %v; want %s", leader, err, want)
		}
	}
	first := start(t, program, "-credentials", folder, "-address", "first")
	await(t, "the first leads", func() bool { return first.logged(t, "leading at first") })
	second := start(t, program, "-credentials", folder, "-address", "second")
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

func testForward(t *testing.T, program, folder string) {
	serve := func(address string) (process, string) {
		p := start(t, program, "-credentials", folder, "-listen", address)
		await(t, "the program listens", func() bool { return p.logged(t, "listening at ") })
		_, address, _ = strings.Cut(read(t, p.log), "listening at ")
		return p, strings.Fields(address)[0]
	}
	get := func(address string) string {
		response := must.Get(http.Get("http://" + address))
		defer response.Body.Close()
		return response.Status + ": " + string(must.Get(io.ReadAll(response.Body)))
	}

	first, firstAddress := serve("127.0.0.1:0")
	await(t, "the first leads", func() bool { return first.logged(t, "leading") })
	second, secondAddress := serve("127.0.0.1:0")
	if got := get(secondAddress); got != "200 OK: "+firstAddress+" has done the work\n" {
		t.Errorf("the follower answers %q", got)
	}
	await(t, "both campaign", func() bool { return contenders(t, recipes.NewElection(newSession(t, folder), "web", nil).Places) == 2 })

	// The store names the first address until the TTL has passed, but the new process there is a follower.
	testenv.Must(t, first.cmd.Process.Kill())
	_ = first.cmd.Wait()
	restarted, _ := serve(firstAddress)
	await(t, "the second leads", func() bool {
		got := get(firstAddress) + get(secondAddress)
		if strings.Contains(got, firstAddress+" has done") || strings.Count(got, "200 OK")+strings.Count(got, "503 ") != 2 {
			t.Fatalf("after the restart, the two answer %q", got)
		}
		time.Sleep(200 * time.Millisecond)
		return strings.Count(got, secondAddress+" has done") == 2
	})
	restarted.stop(t)
	second.stop(t)
}

func testSemaphore(t *testing.T, program, folder string) {
	downloads := recipes.NewSemaphore(newSession(t, folder), "downloads", nil)
	holders := startMany(t, 3, program, "-credentials", folder)
	for _, p := range holders {
		await(t, "three download", func() bool { return p.logged(t, "downloading") })
	}
	fourth := start(t, program, "-credentials", folder)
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

func testRunOnce(t *testing.T, program, folder string) {
	t.Setenv("COORDD_CREDENTIALS", folder)
	day, runs := time.Now().UTC().Day(), 0
	for _, p := range startMany(t, 3, program) {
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

func newSession(t *testing.T, folder string) *recipes.Session {
	t.Helper()
	client, err := recipes.Connect(t.Context(), folder)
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
