//go:build linux

package main

import (
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// startLogged starts the tool, and returns a function that waits until it has printed a text, on either stream.
func (x *tool) startLogged(t *testing.T, args string) (_ *background, awaitText func(string)) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	testenv.Must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), x.program, strings.Fields("--endpoints "+x.endpoint+" "+args)...)
	cmd.Stdout, cmd.Stderr = log, log
	testenv.Must(t, cmd.Start())
	return &background{Cmd: cmd}, func(text string) {
		t.Helper()
		for end := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
			said, _ := os.ReadFile(log.Name())
			if strings.Contains(string(said), text) {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("coordctl %s has not printed %q, but:\n%s", args, text, said)
			}
		}
	}
}

// TestCommandsWaitThroughAnOutage starts each waiting command during an outage, and one before it.
func TestCommandsWaitThroughAnOutage(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	direct, c := runner(t, coorddtest.Start(t))
	proxy, err := local.StartProxy(strings.TrimPrefix(direct.endpoint, "http://"))
	testenv.Must(t, err)
	defer proxy.Close()
	x := &tool{direct.program, proxy.Address()}
	holder, awaitKey := direct.startLogged(t, "lock --ttl 600 taken")
	awaitKey("taken/")
	_, standby := x.startLogged(t, "run --lock taken --ttl 5 -- echo turn")
	awaitKeys(t, c, "taken/", 2)

	proxy.Hold(local.Requests | local.Replies)
	waiting := []func(string){standby}
	for _, args := range []string{
		"run --lock a --timeout 10m -- echo turn", "--user u:p run --lock b --once-per 1h -- echo turn", "lock c -- echo turn", "elect d turn",
		"semaphore acquire e --limit 1 -- echo turn", "barrier enter f --parties 1 -- echo turn",
	} {
		_, awaitText := x.startLogged(t, args)
		waiting = append(waiting, awaitText)
	}
	atBarrier, _ := x.startLogged(t, "barrier wait g")
	interrupted, awaitText := x.startLogged(t, "run --lock h -- true")
	for _, awaitText := range append(waiting, awaitText) {
		awaitText("Warning: still waiting for an answer")
	}
	testenv.Must(t, interrupted.Process.Signal(os.Interrupt))
	if code := interrupted.end(t); code != exit.NotAcquired {
		t.Errorf("an interrupted wait has the exit code %d", code)
	}
	awaitKeys(t, c, "taken/", 1) // the standby's lease has expired

	proxy.Heal()
	testenv.Must(t, holder.Process.Signal(os.Interrupt))
	for _, awaitText := range waiting {
		awaitText("turn\n")
	}
	if code := atBarrier.end(t); code != 0 {
		t.Errorf("barrier wait has the exit code %d", code)
	}
}

// TestWaitEndsWithoutAStore checks that a script can tell a missing store from a lock that others hold.
func TestWaitEndsWithoutAStore(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	stranger := httptest.NewUnstartedServer(nil)
	stranger.EnableHTTP2 = true
	stranger.StartTLS()
	defer stranger.Close()
	ports, err := local.TakePorts(1)
	testenv.Must(t, err)
	nobody := fmt.Sprintf("127.0.0.1:%d", ports[0])
	for _, c := range []struct{ endpoint, flag string }{
		{nobody, "--timeout=0"},
		{nobody, "--timeout=1s"},
		{stranger.URL, "--timeout=1h"},                      // an unknown CA
		{stranger.Listener.Addr().String(), "--timeout=1h"}, // without TLS
	} {
		b := (&tool{coordctl(t), c.endpoint}).start(t, "--command-timeout=100ms", "run", "--lock=a", c.flag, "true")
		if code := b.end(t); code != exit.Failure {
			t.Errorf("%v: the exit code is %d:\n%s", c, code, &b.stderr)
		}
	}
}

// TestTimeoutBoundsAnUnansweredRequest would wait for an hour if only --command-timeout ended the request.
func TestTimeoutBoundsAnUnansweredRequest(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	proxy, err := local.StartProxy(strings.TrimPrefix(coorddtest.Start(t), "http://"))
	testenv.Must(t, err)
	defer proxy.Close()
	proxy.Hold(local.Requests | local.Replies)
	b := (&tool{coordctl(t), proxy.Address()}).start(t, "--command-timeout=1h", "run", "--lock=a", "--timeout=1s", "true")
	if code := b.end(t); code != exit.Failure {
		t.Errorf("the exit code is %d, want %d:\n%s", code, exit.Failure, &b.stderr)
	}
}

func TestOncePerWarnsOffSchedule(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	for hoursAgo, want := range map[time.Duration]string{1: "skipping job", 10: "is skipped", 14: "runs again", 24: ""} {
		_, err := c.Put(t.Context(), "/coordd/locks/job/ran", time.Now().Add(-hoursAgo*time.Hour).Format(time.RFC3339))
		testenv.Must(t, err)
		b := x.start(t, "--command-timeout=1m", "run", "--lock=job", "--once-per=24h", "true")
		code, said := b.end(t), b.stderr.String()
		if isOff := hoursAgo == 10 || hoursAgo == 14; code != 0 || !strings.Contains(said, want) || strings.Contains(said, "Warning") != isOff {
			t.Errorf("%d hours after the last run: exit code %d and %q, want %q", hoursAgo, code, said, want)
		}
	}
}
