package main

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

// background is a running tool.
type background struct {
	*exec.Cmd
	stdout *bufio.Reader
	stderr strings.Builder
}

// start starts a tool. Its standard input stays open until the test ends.
func (x *tool) start(t *testing.T, args ...string) *background {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	b := &background{Cmd: exec.CommandContext(ctx, x.program, append([]string{"--endpoints", x.endpoint}, args...)...)}
	b.Cmd.Stderr = &b.stderr
	b.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without the terminal of whoever runs the tests
	out, err := b.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	b.stdout = bufio.NewReader(out)
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = b.Wait() // it was killed
	})
	return b
}

func (b *background) line(t *testing.T) string {
	t.Helper()
	line, err := b.stdout.ReadString('\n')
	if err != nil {
		t.Fatalf("the tool wrote %q and no complete line: %v; stderr:\n%s", line, err, b.stderr.String())
	}
	return strings.TrimSuffix(line, "\n")
}

// end waits until the tool has ended, and returns its exit code.
func (b *background) end(t *testing.T) int {
	t.Helper()
	var exit *exec.ExitError
	if err := b.Wait(); errors.As(err, &exit) {
		return exit.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	return 0
}

// locker is coordctl, etcdctl and a client on one etcd.
func locker(t *testing.T) (ours, theirs *tool, c *clientv3.Client) {
	t.Helper()
	ours, c = runner(t, startEtcd(t))
	return ours, &tool{testenv.NeedBuilt(t, testenv.Etcdctl), ours.endpoint}, c
}

// onEachStore runs a test with coordctl and a client, on a new coordd and on a new etcd.
func onEachStore(t *testing.T, test func(*testing.T, *tool, *clientv3.Client)) {
	for name, start := range map[string]func(testing.TB) string{"coordd": coorddtest.Start, "etcd": startEtcd} {
		t.Run(name, func(t *testing.T) {
			ours, c := runner(t, start(t))
			test(t, ours, c)
		})
	}
}

// TestLockExcludesEtcdctl checks that coordctl waits for etcdctl's lock of the same name, and the reverse.
func TestLockExcludesEtcdctl(t *testing.T) {
	t.Parallel()
	ours, theirs, c := locker(t)
	for _, order := range [][2]*tool{{ours, theirs}, {theirs, ours}} {
		first := order[0].start(t, "lock", "name")
		key := first.line(t)
		second := order[1].start(t, "lock", "name")
		awaitKeys(t, c, "name/", 2)
		resp, err := c.Get(t.Context(), "name/", clientv3.WithFirstCreate()...)
		if err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Key) != key {
			t.Fatalf("the first key in the queue is %v, %v; want %s", resp, err, key)
		}
		if n := second.stdout.Buffered(); n != 0 {
			t.Fatal("two tools hold the lock at the same time")
		}
		first.Process.Signal(os.Interrupt)
		if code := first.end(t); code != 0 {
			t.Errorf("the first holder ended with exit code %d: %s", code, first.stderr.String())
		}
		if next := second.line(t); next == key || !strings.HasPrefix(next, "name/") {
			t.Errorf("the second holder has the key %q", next)
		}
		second.Process.Signal(syscall.SIGTERM)
		second.end(t)
	}
}

// awaitKeys waits until there are n keys with a prefix.
func awaitKeys(t *testing.T, c *clientv3.Client, prefix string, n int64) {
	t.Helper()
	resp, err := c.Get(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		t.Fatal(err)
	}
	count := resp.Count
	changes := c.Watch(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithRev(resp.Header.GetRevision()+1))
	for count != n {
		change, ok := <-changes
		if !ok {
			t.Fatalf("%d keys begin with %s, want %d: %v", count, prefix, n, t.Context().Err())
		}
		for _, e := range change.Events {
			if e.IsCreate() {
				count++
			} else if e.Type == clientv3.EventTypeDelete {
				count--
			}
		}
	}
}

// TestLostLockKillsTheCommand checks that the command and its child processes end at once, however the lock is lost.
func TestLostLockKillsTheCommand(t *testing.T) {
	t.Parallel()
	onEachStore(t, testLostLockKillsTheCommand)
}

func testLostLockKillsTheCommand(t *testing.T, ours *tool, c *clientv3.Client) {
	for name, lose := range map[string]func(key string, lease int64) error{
		"key deleted": func(key string, _ int64) error {
			_, err := c.Delete(t.Context(), key)
			return err
		},
		"lease revoked": func(_ string, lease int64) error {
			_, err := c.Revoke(t.Context(), clientv3.LeaseID(lease))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := ours.start(t, "lock", "lost", "--", "sh", "-c", "sleep 600 & echo $ETCD_LOCK_KEY; wait")
			key := b.line(t)
			resp, err := c.Get(t.Context(), key)
			if err != nil || len(resp.Kvs) != 1 {
				t.Fatalf("the lock's key %q is %v, %v", key, resp, err)
			}
			if err := lose(key, resp.Kvs[0].GetLease()); err != nil {
				t.Fatal(err)
			}
			// The pipe reaches EOF only when its last process, the sleep, has ended.
			if rest, err := b.stdout.ReadString('\n'); rest != "" || err == nil {
				t.Errorf("the command still runs, and wrote %q", rest)
			}
			if code := b.end(t); code != exit.Failure {
				t.Errorf("exit code %d, want %d", code, exit.Failure)
			}
			if text := b.stderr.String(); !strings.Contains(text, "Error: lost the lock ") || !strings.Contains(text, "killed sh") {
				t.Errorf("stderr does not report the lost lock: %s", text)
			}
		})
	}
}

// TestLockForwardsSignals checks that the command gets the signals and may ignore them, and that the lock is released
// when it has ended.
func TestLockForwardsSignals(t *testing.T) {
	t.Parallel()
	onEachStore(t, testLockForwardsSignals)
}

func testLockForwardsSignals(t *testing.T, ours *tool, c *clientv3.Client) {
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		b := ours.start(t, "lock", "signals", "--", "sh", "-c", "trap 'echo trapped; exit 9' INT TERM; echo ready; while :; do sleep 0.1; done")
		if got := b.line(t); got != "ready" {
			t.Fatalf("the command's first line is %q, want \"ready\"", got)
		}
		b.Process.Signal(s)
		if got := b.line(t); got != "trapped" {
			t.Errorf("after %v, the command wrote %q, want \"trapped\"", s, got)
		}
		if code := b.end(t); code != 9 {
			t.Errorf("after %v: exit code %d, want the command's 9", s, code)
		}
		awaitKeys(t, c, "signals/", 0)
	}
}

// TestInterruptedWaitLeavesTheQueue checks that coordctl fails if it is interrupted while it waits, because the command
// has not run.
func TestInterruptedWaitLeavesTheQueue(t *testing.T) {
	t.Parallel()
	onEachStore(t, testInterruptedWaitLeavesTheQueue)
}

func testInterruptedWaitLeavesTheQueue(t *testing.T, ours *tool, c *clientv3.Client) {
	first := ours.start(t, "lock", "queue")
	first.line(t)
	second := ours.start(t, "lock", "queue", "--", "echo", "ran")
	awaitKeys(t, c, "queue/", 2)
	second.Process.Signal(os.Interrupt)
	if code := second.end(t); code != exit.Failure {
		t.Errorf("exit code %d, want %d", code, exit.Failure)
	}
	awaitKeys(t, c, "queue/", 1)
}

// TestElection checks that a listener sees each leader, including etcdctl's, and that the next candidate leads after a
// resignation.
func TestElection(t *testing.T) {
	t.Parallel()
	ours, theirs, c := locker(t)
	listener := ours.start(t, "elect", "-l", "e")
	first := ours.start(t, "elect", "e", "one")
	key := first.line(t)
	if got := listener.line(t); got != key {
		t.Errorf("the listener sees %q, want %q", got, key)
	}
	if got := listener.line(t); got != "one" {
		t.Errorf("the listener sees the value %q, want \"one\"", got)
	}
	second := theirs.start(t, "elect", "e", "two")
	awaitKeys(t, c, "e/", 2)
	first.Process.Signal(os.Interrupt)
	if code := first.end(t); code != 0 {
		t.Errorf("the first leader ended with exit code %d: %s", code, first.stderr.String())
	}
	if got := second.line(t); got == key {
		t.Errorf("the second leader has the key of the first one")
	}
	listener.line(t)
	if got := listener.line(t); got != "two" {
		t.Errorf("the listener sees the value %q, want \"two\"", got)
	}
	listener.Process.Signal(os.Interrupt)
	if code := listener.end(t); code != 0 {
		t.Errorf("the listener ended with exit code %d: %s", code, listener.stderr.String())
	}
}

// runner is coordctl and a client on one store.
func runner(t *testing.T, endpoint string) (*tool, *clientv3.Client) {
	t.Helper()
	if signal.Ignored(syscall.SIGHUP) { // the tests run under nohup, which coordctl must not inherit
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &tool{coordctl(t), endpoint}, c
}
