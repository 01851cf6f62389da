package main

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// outline summarizes one line of coordctl locks -w json --watch.
func outline(t *testing.T, line string) string {
	t.Helper()
	var state struct {
		Listings []struct {
			Kind string
			admin.Listing
		}
	}
	if err := json.Unmarshal([]byte(line), &state); err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	var parts []string
	for _, l := range state.Listings {
		for _, p := range l.Places {
			parts = append(parts, l.Kind+" "+l.Name+" "+string(p.State)+" "+p.Holder.Reason)
		}
	}
	return strings.Join(parts, ", ")
}

// awaitState reads lists until one equals want. Quick changes may appear together in one list.
func awaitState(t *testing.T, b *background, want string) {
	t.Helper()
	for {
		if outline(t, b.line(t)) == want {
			return
		}
	}
}

// TestLocksWatch checks that each change is shown once, and that a holder with --yield releases the lock on request.
func TestLocksWatch(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	watch := x.start(t, "locks", "--watch", "-w", "json")
	if got := watch.line(t); got != `{"listings":[]}` {
		t.Errorf("the first list is %s, want an empty one", got)
	}
	first := x.start(t, "semaphore", "acquire", "s", "--limit", "1", "--reason", "first", "--yield")
	first.line(t)
	awaitState(t, watch, "semaphore s holding first")
	second := x.start(t, "semaphore", "acquire", "s", "--reason", "second")
	awaitState(t, watch, "semaphore s holding first, semaphore s waiting second")
	x.start(t, "locks", "ask", "s").end(t)
	if code := first.end(t); code != 0 {
		t.Errorf("after a request to release, the holder ended with exit code %d: %s", code, first.stderr.String())
	}
	awaitState(t, watch, "semaphore s holding second")
	x.start(t, "locks", "break", "s", "--force", "--reason", "enough").end(t)
	if code := second.end(t); code != exit.Lost || !strings.Contains(second.stderr.String(), `"enough"`) {
		t.Errorf("after its slot was broken, the holder ended with exit code %d: %s", code, second.stderr.String())
	}
	awaitState(t, watch, "")
	watch.Process.Signal(os.Interrupt)
	if code := watch.end(t); code != 0 {
		t.Errorf("the watch ended with exit code %d: %s", code, watch.stderr.String())
	}
}

// TestLeaderYields checks that a leader resigns on request.
func TestLeaderYields(t *testing.T) {
	t.Parallel()
	x, _ := runner(t, coorddtest.Start(t))
	listener := x.start(t, "elect", "-l", "e", "--etcd-layout=false")
	leader := x.start(t, "elect", "e", "one", "--etcd-layout=false", "--yield")
	key := leader.line(t)
	if got := listener.line(t); got != key {
		t.Errorf("the listener sees %q, want %q", got, key)
	}
	x.start(t, "locks", "ask", "e", "--reason", "please").end(t)
	if code := leader.end(t); code != 0 || !strings.Contains(leader.stderr.String(), `"please"`) {
		t.Errorf("after a request to resign, the leader ended with exit code %d: %s", code, leader.stderr.String())
	}
}

// TestDoubleBarrierBreaks checks that the waiting parties fail when one gives up.
func TestDoubleBarrierBreaks(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	parties := []*background{
		x.start(t, "barrier", "enter", "d", "--parties", "3"), x.start(t, "barrier", "enter", "d", "--parties", "3"),
	}
	awaitKeys(t, c, "/coordd/double-barriers/d/g/", 2)
	parties[0].Process.Signal(os.Interrupt)
	for i, want := range []int{exit.NotAcquired, exit.Lost} {
		if code := parties[i].end(t); code != want {
			t.Errorf("party %d ended with exit code %d, want %d: %s", i, code, want, parties[i].stderr.String())
		}
	}
}

// TestBreakDelayed checks that locks break can end a lock delay.
func TestBreakDelayed(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	s, err := recipes.NewSession(t.Context(), c, &recipes.SessionOptions{LockDelay: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := recipes.NewMutex(s, "d", nil).Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Revoke(context.WithoutCancel(t.Context()), s.Lease()); err != nil { // simulate a crash
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	if got := x.start(t, "locks", "-w", "json").line(t); outline(t, got) != "lock d delayed " {
		t.Errorf("the list is %s, want a delayed lock", got)
	}
	b := x.start(t, "locks", "break", "d", "--force", "--reason", "it is dead")
	if code := b.end(t); code != 0 {
		t.Errorf("locks break ended with exit code %d: %s", code, b.stderr.String())
	}
	if code := x.start(t, "run", "--lock", "d", "--timeout", "0", "--", "true").end(t); code != 0 {
		t.Errorf("after locks break, run does not get the lock: exit code %d", code)
	}
}

// TestOneNameOneLock checks that lock and run exclude each other, on coordd and on etcd, and that locks shows both.
func TestOneNameOneLock(t *testing.T) {
	t.Parallel()
	ours, theirs, _ := locker(t)
	onCoordd, _ := runner(t, coorddtest.Start(t))
	for _, x := range []*tool{ours, onCoordd} {
		holder := x.start(t, "lock", "nightly")
		holder.line(t)
		for _, args := range [][]string{{"--", "true"}, {"--shared", "--", "true"}, {"--etcd-layout", "--", "true"}} {
			b := x.start(t, append([]string{"run", "--lock", "nightly", "--timeout", "0"}, args...)...)
			if code := b.end(t); code != exit.NotAcquired {
				t.Errorf("run %q of a held lock ended with exit code %d: %s", args, code, b.stderr.String())
			}
		}
		waiting := (&tool{theirs.program, x.endpoint}).start(t, "lock", "nightly")
		list := x.start(t, "locks", "--watch", "-w", "json")
		awaitState(t, list, "lock nightly holding , lock nightly waiting ")
		x.start(t, "locks", "break", "nightly", "--force", "--reason", "noon").end(t)
		if code := holder.end(t); code != exit.Failure || !strings.Contains(holder.stderr.String(), `"noon"`) {
			t.Errorf("after its lock was broken, the holder ended with exit code %d: %s", code, holder.stderr.String())
		}
		waiting.line(t)
		awaitState(t, list, "lock nightly holding ")
	}
}

// TestLockOfOneLayout uses roles that permit the keys of only one layout. A user without coordd's own layout must ask for
// the other one, and is warned.
func TestLockOfOneLayout(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	for _, err := range []error{
		second(c.RoleAdd(t.Context(), "etcds")),
		second(c.RoleGrantPermission(t.Context(), "etcds", "n/", "n0", clientv3.PermissionType(clientv3.PermReadWrite))),
		second(c.RoleAdd(t.Context(), "recipes")),
		second(c.RoleGrantPermission(t.Context(), "recipes", "/coordd/", "/coordd0", clientv3.PermissionType(clientv3.PermReadWrite))),
		second(c.UserAdd(t.Context(), "root", "pw")), second(c.UserGrantRole(t.Context(), "root", "root")),
		second(c.UserAdd(t.Context(), "etcds", "pw")), second(c.UserGrantRole(t.Context(), "etcds", "etcds")),
		second(c.UserAdd(t.Context(), "recipes", "pw")), second(c.UserGrantRole(t.Context(), "recipes", "recipes")),
		second(c.AuthEnable(t.Context())),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args []string
		warn string
	}{
		{[]string{"--user", "etcds:pw", "lock", "n", "--etcd-layout", "--", "true"}, "coordctl run"},
		{[]string{"--user", "recipes:pw", "run", "--lock", "n", "--", "true"}, ""},
		{[]string{"--user", "recipes:pw", "lock", "n", "--", "true"}, ""},
		{[]string{"--user", "root:pw", "run", "--lock", "n", "--", "true"}, ""},
	} {
		b := x.start(t, append([]string{"--dial-timeout=1m"}, c.args...)...)
		if code := b.end(t); code != 0 || strings.Contains(b.stderr.String(), "does not exclude "+c.warn) != (c.warn != "") {
			t.Errorf("%q: exit code %d, want 0 and the right warning: %s", c.args, code, b.stderr.String())
		}
	}

	for _, args := range [][]string{{"lock", "n"}, {"lock", "n", "--", "true"}, {"elect", "n", "me"}} {
		b := x.start(t, append([]string{"--dial-timeout=1m", "--user", "etcds:pw"}, args...)...)
		if code := b.end(t); code != 1 || !strings.Contains(b.stderr.String(), "credentials grant etcds --lock-prefix n/") {
			t.Errorf("%q: exit code %d, want 1 and the missing grant: %s", args, code, b.stderr.String())
		}
	}
}

func second[T any](_ T, err error) error { return err }
