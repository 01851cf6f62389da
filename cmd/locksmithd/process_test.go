package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/locksmith/slots"
)

// asProgram in the environment makes the test's executable run the program
// itself.
const asProgram = "TEST_RUNS_LOCKSMITHD"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		os.Exit(0)
	}
	if err := os.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/nonexistent/bus"); err != nil { // for commands that run in the test
		panic(err)
	}
	os.Exit(m.Run())
}

// process is a running locksmithd.
type process struct {
	*testing.T
	cmd    *exec.Cmd
	stderr *lockedBuffer
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// start runs the program with files that simulate a machine without systemd
// and without logged-in users.
func start(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{"boot-id": "boot-1\n", "wanted": "linux-image-6.1\n", "empty.yaml": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	args = append([]string{
		"--config=" + filepath.Join(dir, "empty.yaml"), "--machine-id=m1", "--boot-id-file=" + filepath.Join(dir, "boot-id"),
		"--sentinel-file=" + filepath.Join(dir, "wanted"), "--set=machine.hostname=one", "--reboot-command=true", "--poll=50ms",
		"--set=blockers.inhibitors=false", "--set=blockers.users.block=false", "--set=machine.store_member=none",
		"--set=health.boot_complete=false", "--set=health.stable_for=0s",
	}, args...)
	p := &process{T: t, cmd: exec.CommandContext(ctx, os.Args[0], args...), stderr: &lockedBuffer{}}
	p.cmd.Env = append([]string{
		asProgram + "=1", "PATH=" + os.Getenv("PATH"), "GORACE=" + os.Getenv("GORACE"), "DBUS_SYSTEM_BUS_ADDRESS=unix:path=" + dir + "/no-bus",
	}, env...)
	p.cmd.Stderr = p.stderr
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.cmd.Process.Kill(); _ = p.cmd.Wait() }) // it may have ended
	return p
}

// exits checks the exit code of the program, and that its output has a text.
func (p *process) exits(code int, says string) {
	p.Helper()
	_ = p.cmd.Wait() // the exit code is checked below
	if got := p.cmd.ProcessState.ExitCode(); got != code || !strings.Contains(p.stderr.String(), says) {
		p.Errorf("exit code %d, want %d, and %q in:\n%s", got, code, says, p.stderr)
	}
}

func newGroup(t *testing.T) (endpoint string, g *slots.Group) {
	t.Helper()
	endpoint = coorddtest.Start(t)
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	if g, err = slots.NewGroup(client, slots.DefaultPrefix, slots.DefaultGroup); err != nil {
		t.Fatal(err)
	}
	return endpoint, g
}

func TestProcessReboots(t *testing.T) {
	endpoint, group := newGroup(t)
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	rebooted := filepath.Join(t.TempDir(), "rebooted")
	p := start(t, []string{"NOTIFY_SOCKET=" + manager.LocalAddr().String(), "WATCHDOG_USEC=1000000"},
		"--endpoint", endpoint, "--reboot-command=touch "+rebooted)
	said := ""
	for b := make([]byte, 4096); !strings.Contains(said, "STOPPING=1"); {
		if err := manager.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
			t.Fatal(err)
		}
		n, err := manager.Read(b)
		if err != nil {
			t.Fatalf("the service manager got no further notification: %v, after\n%s", err, said)
		}
		said += string(b[:n]) + "\n"
	}
	p.exits(0, "msg=gone machine=m1 group=default state=gone was=rebooting fence=")
	if _, err := os.Stat(rebooted); err != nil {
		t.Error(err)
	}
	for _, want := range []string{"READY=1\n", "STATUS=gone; wanted: sentinel file ", "linux-image-6.1\n", "WATCHDOG=1\n"} {
		if !strings.Contains(said, want) {
			t.Errorf("the service manager did not get %q, but\n%s", want, said)
		}
	}
	// The agent extends the watchdog timeout before a step that may take longer.
	if ready, ask := strings.Index(said, "READY=1"), strings.Index(said, "WATCHDOG_USEC="); ready < 0 || ask < ready {
		t.Errorf("the watchdog timeout was not extended:\n%s", said)
	}
	s, err := group.State(t.Context())
	if err != nil || len(s.Holders) != 1 || s.Holders[0].Phase != slots.Rebooting || s.Holders[0].Hostname != "one" {
		t.Errorf("the slots are %+v, %v; want one rebooting holder", s, err)
	}
}

func TestProcessShowsClosedWindow(t *testing.T) {
	endpoint, _ := newGroup(t)
	taken, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", taken[0])
	p := start(t, nil, "--endpoint", endpoint, "--set=metrics.listen="+address, "--set=blackouts=[{from: 2000-01-01, to: 2200-01-01}]")
	p.scrape("http://"+address+"/metrics", `\nlocksmithd_window_open 0\n`)
}

func TestProcessInQueue(t *testing.T) {
	endpoint, group := newGroup(t)
	if _, err := group.Acquire(t.Context(), slots.Request{ID: "m0", TakenBy: slots.TakenByAgent}); err != nil {
		t.Fatal(err)
	}
	taken, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	address := fmt.Sprintf("127.0.0.1:%d", taken[0])
	p := start(t, nil, "--endpoint", endpoint, "--set=metrics.listen="+address, "--log-format=json")
	metrics := p.scrape("http://"+address+"/metrics", `locksmithd_queue_machines 1\n`)
	for _, want := range []string{
		`locksmithd_state{state="queued"} 1`, `locksmithd_state{state="idle"} 0`, "locksmithd_reboot_wanted 1", "locksmithd_slot_held_seconds 0",
		`locksmithd_reboots_total{result="failed"} 0`, "locksmithd_store_heard_timestamp_seconds 1", "locksmithd_window_open 1",
	} {
		if !strings.Contains(metrics, "\n"+want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
	if err := p.cmd.Process.Signal(syscall.SIGHUP); err != nil { // it must not end the agent
		t.Fatal(err)
	}
	p.scrape("http://"+address+"/healthz", `"alive":true.*"state":"queued"`)
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	p.exits(0, `"msg":"ended","machine":"m1","group":"default","state":"queued"`)
	if s, err := group.State(t.Context()); err != nil || s.Waiting != 0 || len(s.Holders) != 1 {
		t.Errorf("after the agent's end, the group is %+v, %v; want no waiting machine and one holder", s, err)
	}
}

// scrape gets a page repeatedly until it has a text.
func (p *process) scrape(url, want string) (page string) {
	p.Helper()
	wanted := regexp.MustCompile(want)
	ctx, cancel := context.WithTimeout(p.Context(), 30*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		req, err := http.NewRequestWithContext(ctx, "GET", url, nil)
		if err != nil {
			p.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			continue
		}
		b, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if page = string(b); err == nil && resp.StatusCode == 200 && wanted.MatchString(page) {
			return page
		}
	}
	p.Fatalf("%s did not show %s in time:\n%s\n%s", url, want, page, p.stderr)
	return ""
}

func TestProcessDoesNotStart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "locksmithd.yaml")
	if err := os.WriteFile(file, []byte("poll: 5s\nblockers:\n  users: {grace: soon}\nhealth:\n  deadine: 1m\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for name, test := range map[string]struct {
		args []string
		want []string
	}{
		"a file with two errors":       {[]string{"--config=" + file}, []string{file + ":3: blockers.users.grace: ", file + ":5: health.deadine: there is no such setting"}},
		"a window that is too short":   {[]string{"--set=expected_duration=2h", `--set=windows=[{start: "02:00", length: 1h}]`}, []string{"windows"}},
		"a missing reboot command":     {[]string{"--reboot-command=/nowhere/reboot"}, []string{"reboot.command", "/nowhere/reboot"}},
		"no trigger":                   {[]string{"--sentinel-file="}, []string{"triggers"}},
		"an invalid stage":             {[]string{"--set=machine.stage=100"}, []string{"machine.stage: 100 must be from 0 to 99"}},
		"a port that cannot be opened": {[]string{"--set=metrics.listen=" + taken.Addr().String()}, []string{"metrics.listen"}},
		"an unknown flag":              {[]string{"--sentinel"}, []string{"unknown flag: --sentinel; see locksmithd --help"}},
		"an unknown log format":        {[]string{"--log-format=xml"}, []string{`--log-format: "xml"`}},
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t, nil, test.args...)
			for _, want := range test.want {
				p.exits(1, want)
			}
		})
	}
}

func TestProcessStrategyOff(t *testing.T) {
	start(t, []string{"REBOOT_STRATEGY=off"}).exits(0, "the strategy is off")
}
