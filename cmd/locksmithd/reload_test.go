package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/slots"
)

const freeze = "blackouts: [{from: 2000-01-01, to: 2200-01-01, reason: the freeze}]\n"

// following is a running agent whose settings a test changes. DIR in them is a directory of its own.
type following struct {
	*process
	dir, endpoint string
	store         string // the agent's line of settings for the store
}

// follow starts an agent. prepare may be nil.
func follow(t *testing.T, settings string, prepare func(*following)) *following {
	t.Helper()
	t.Parallel()
	dir, err := os.MkdirTemp("", "agent") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	f := &following{process: &process{T: t}, dir: dir, endpoint: coorddtest.Start(t)}
	f.store = "store: {endpoints: ['" + f.endpoint + "']}\n"
	if prepare != nil {
		prepare(f)
	}
	f.set(settings)
	f.process = start(t, []string{"RUNTIME_DIRECTORY=" + dir, "ONLY_IN=the agent"},
		"--config="+dir+"/own.yaml", "--sentinel-file="+dir+"/wanted", "--reboot-command=touch "+dir+"/rebooted")
	f.logs("msg=started")
	return f
}

func (f *following) write(name, text string) {
	f.Helper()
	path := filepath.Join(f.dir, name)
	if err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path)); err != nil {
		f.Fatal(err)
	}
}

func (f *following) set(settings string) {
	f.write("own.yaml", f.store+strings.ReplaceAll(settings, "DIR", f.dir))
}

func (f *following) has(name string) bool {
	_, err := os.Stat(filepath.Join(f.dir, name))
	return err == nil
}

func (f *following) await(what string, is func() bool) {
	f.Helper()
	for end := time.Now().Add(45 * time.Second); !is(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			f.Fatalf("waited in vain for %s:\n%s", what, f.stderr)
		}
	}
}

func (f *following) logs(text string) {
	f.Helper()
	f.await(text, func() bool { return strings.Contains(f.stderr.String(), text) })
}

func (f *following) environ() []string { return []string{"RUNTIME_DIRECTORY=" + f.dir} }

// command runs another locksmithd on the machine.
func (f *following) command(args ...string) (string, error) {
	var out strings.Builder
	cmd := newCommand(f.environ())
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	err := cmd.ExecuteContext(f.Context())
	return out.String(), err
}

func (f *following) reload(settings string) {
	f.Helper()
	f.set(settings)
	if _, err := f.command("reload"); err != nil {
		f.Fatal(err)
	}
}

func (f *following) group(name string) *slots.Group {
	f.Helper()
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{f.endpoint}})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { client.Close() })
	g, err := slots.NewGroup(client, slots.DefaultPrefix, name)
	if err != nil {
		f.Fatal(err)
	}
	return g
}

// proxy returns another address of the store.
func (f *following) proxy() *local.Proxy {
	f.Helper()
	p, err := local.StartProxy(strings.TrimPrefix(f.endpoint, "http://"))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(p.Close)
	return p
}

// awaitState waits until a group has so many holders and so many machines in its queue.
func (f *following) awaitState(group string, holders, waiting int) {
	f.Helper()
	g := f.group(group)
	f.await(fmt.Sprintf("%d holders and %d waiting in %s", holders, waiting, group), func() bool {
		s, err := g.State(f.Context())
		return err == nil && len(s.Holders) == holders && s.Waiting == waiting
	})
}

// slowDrain has a hook that lasts until the file drained exists.
const slowDrain = `hooks:
  before: [[/bin/sh, -c, "touch DIR/draining; until [ -e DIR/drained ]; do sleep 0.05; done"]]
  after: [[touch, DIR/undrained]]
`

func (f *following) beginDrain() {
	f.write("wanted", "")
	f.await("the drain", func() bool { return f.has("draining") })
}

func TestNewBlackoutStopsADrainedMachine(t *testing.T) {
	f := follow(t, slowDrain, nil)
	f.beginDrain()
	f.set(slowDrain + freeze) // nobody tells the agent
	f.write("drained", "")
	f.logs("state=closed")
	f.awaitState("default", 0, 0)
	if f.has("rebooted") || !f.has("undrained") {
		t.Errorf("rebooted: %t, undrained: %t; want only the second", f.has("rebooted"), f.has("undrained"))
	}
	f.set(slowDrain)
	f.await("the reboot after the blackout", func() bool { return f.has("rebooted") })
}

func TestInvalidSettings(t *testing.T) {
	f := follow(t, freeze, nil)
	for settings, want := range map[string]string{
		"blackouts: [{from: soon}]\n":                      "own.yaml:2: blackouts[0].from",
		"triggers: {sentinel_command: [/no/such/check]}\n": "triggers.sentinel_command",
	} {
		f.set(settings)
		if _, err := f.command("reload"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("reload: %v, want an error with %q", err, want)
		}
		if out, err := f.command("check"); err == nil || !strings.Contains(out, "the freeze") || !strings.Contains(out, want) {
			t.Errorf("check: %v, want an error, the old blackout and %q in:\n%s", err, want, out)
		}
	}
	f.reload("")
	f.set("windows: never\n")
	f.write("wanted", "")
	f.logs("state=blocked")
	if f.has("rebooted") {
		t.Error("the machine has rebooted, and its agent could not start")
	}
	f.set("")
	f.await("the reboot after the correction", func() bool { return f.has("rebooted") })
}

func TestChangedGroupLosesNoSlot(t *testing.T) {
	f := follow(t, slowDrain, func(f *following) {
		if _, err := f.group("db").Acquire(f.Context(), slots.Request{ID: "twin"}); err != nil {
			f.Fatal(err)
		}
	})
	f.beginDrain()
	f.reload(slowDrain + "machine: {group: db}\n")
	f.awaitState("default", 1, 0)
	f.write("drained", "")
	f.awaitState("db", 1, 1)
	f.awaitState("default", 0, 0)
	if f.has("rebooted") || !f.has("undrained") {
		t.Errorf("rebooted: %t, undrained: %t; want only the second", f.has("rebooted"), f.has("undrained"))
	}
	f.reload("machine: {group: web}\n")
	f.awaitState("web", 1, 0)
	f.awaitState("db", 1, 0)
}

func TestSlotFollowsNewEndpoints(t *testing.T) {
	f := follow(t, slowDrain, func(f *following) { f.store = "store: {endpoints: ['http://" + f.proxy().Address() + "']}\n" })
	f.beginDrain()
	f.store = "store: {endpoints: ['" + f.endpoint + "']}\n"
	f.reload(slowDrain)
	f.write("drained", "")
	f.await("the reboot", func() bool { return f.has("rebooted") })
	if f.has("undrained") {
		t.Error("the machine gave up its slot, though the store is the same")
	}
}

func TestStartsWhileTheStoreDoesNotAnswerTheLogin(t *testing.T) {
	var network *local.Proxy
	f := follow(t, "", func(f *following) {
		f.enableUsers("sesame")
		network = f.proxy()
		network.Hold(local.Requests)
		f.store = "store: {endpoints: ['http://" + network.Address() + "'], username: root, password: sesame, timeout: 2s}\n"
	})
	f.logs("does not answer the login")
	f.write("wanted", "")
	network.Heal()
	f.await("the reboot", func() bool { return f.has("rebooted") })
	if log := f.stderr.String(); strings.Contains(log, "must name a user") || strings.Contains(log, "user name is empty") {
		t.Errorf("the agent blames its credentials:\n%s", log)
	}
}

func TestNewLoginWaitsForTheStore(t *testing.T) {
	var network *local.Proxy
	f := follow(t, "", func(f *following) { network = f.proxy() })
	network.Hold(local.Requests)
	f.store = "store: {endpoints: ['http://" + network.Address() + "'], username: machines, password: sesame, timeout: 2s}\n"
	f.set("")
	if out, err := f.command("reload"); err != nil || !strings.Contains(out, "does not answer the login") {
		t.Errorf("reload: %q, %v; want no error, and the reason", out, err)
	}
	f.write("wanted", "")
	network.Heal()
	f.reload("")
	f.await("the reboot", func() bool { return f.has("rebooted") })
}

// enableUsers gives the store the user root.
func (f *following) enableUsers(password string) {
	f.Helper()
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{f.endpoint}})
	testenv.Must(f, err)
	defer client.Close()
	_, err = client.UserAdd(f.Context(), "root", password)
	testenv.Must(f, err)
	_, err = client.UserGrantRole(f.Context(), "root", "root")
	testenv.Must(f, err)
	_, err = client.AuthEnable(f.Context())
	testenv.Must(f, err)
}

func TestHangupMovesMetricsAndEndsAgent(t *testing.T) {
	f := follow(t, "", nil)
	ports, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	f.set(fmt.Sprintf("%smetrics: {listen: '127.0.0.1:%d'}\n", freeze, ports[0]))
	if err := f.cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	f.scrape(fmt.Sprintf("http://127.0.0.1:%d/metrics", ports[0]), `\nlocksmithd_window_open 0\n`)
	f.reload(fmt.Sprintf("machine: {group: db}\nmetrics: {listen: '127.0.0.1:%d'}\n", ports[0]))
	f.scrape(fmt.Sprintf("http://127.0.0.1:%d/metrics", ports[0]), `\nlocksmith_slots_max{group="db"} 1\n`)
	f.set("strategy: 'off'\n")
	f.exits(0, "msg=ended")
}

func TestCheckRunsInTheAgent(t *testing.T) {
	f := follow(t, `blockers: {commands: [[/bin/sh, -c, "echo run by $ONLY_IN; exit 1"]]}`+"\n", nil)
	if out, err := f.command("check"); err != nil || !strings.Contains(out, "run by the agent") || !strings.Contains(out, "one (m1)") {
		t.Errorf("check: %v, want the agent's environment and flags in:\n%s", err, out)
	}
	out, err := f.command("check", "--config", f.dir+"/own.yaml", "--machine-id=m2", "--set=blockers.inhibitors=false", "--set=blockers.users.block=false", "--set=health.boot_complete=false")
	if err != nil || !strings.Contains(out, "outside its sandbox") || strings.Contains(out, "run by the agent") {
		t.Errorf("check with flags: %v, want results of its own, and a note, in:\n%s", err, out)
	}
}

func TestCheckAdvisesOnASilentStore(t *testing.T) {
	f := follow(t, "", nil)
	out, err := f.command("check", "--config", f.dir+"/own.yaml", "--machine-id=m2", "--endpoint=http://127.0.0.1:1",
		"--set=store.timeout=1s", "--set=blockers.inhibitors=false", "--set=blockers.users.block=false", "--set=health.boot_complete=false")

	if err != nil || !strings.Contains(out, "timed out") || strings.Contains(out, "context deadline") {
		t.Errorf("check: %v, want plain words for the timeout in:\n%s", err, out)
	}
	if !strings.Contains(out, "copy them to /etc/locksmith/credentials") {
		t.Errorf("check has no advice on credentials:\n%s", out)
	}
}

func TestOnlyTheAgentsUserGetsThePassword(t *testing.T) {
	f := follow(t, "", func(f *following) {
		f.store = "store: {endpoints: ['" + f.endpoint + "'], username: machines, password: sesame}\n"
	})
	m := action.Find(t.Context(), f.environ())
	login := slots.ClientConfig{Endpoints: m.Agent.Store.Endpoints}
	m.LendCredentials(&login)
	id, idErr := m.Agent.Machine.ReadID()
	if err := errors.Join(m.AgentErr, idErr); err != nil || login.Password != "sesame" || id != "m1" {
		t.Errorf("machine %q has the login %+v, %v; want the password and the id from the agent's flags", id, login, err)
	}
	if info, err := os.Stat(filepath.Join(f.dir, "agent.sock")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the private socket is %v, %v; want mode 0600", info, err)
	}
	public := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(f.dir, "settings.sock"))
	}}}
	defer public.CloseIdleConnections()
	for route, want := range map[string]string{"GET /settings": "machines", "POST /check": "not found", "POST /reload": "not found"} {
		method, path, _ := strings.Cut(route, " ")
		request, err := http.NewRequestWithContext(t.Context(), method, "http://locksmithd"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := public.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || !strings.Contains(string(body), want) || strings.Contains(string(body), "sesame") {
			t.Errorf("%s: %s, %v; want %q and no password", route, body, err, want)
		}
	}
}

// TestDroppedSetting writes a setting that a flag replaces, so the effective settings stay the same.
func TestDroppedSetting(t *testing.T) {
	const warning = "own.yaml:2 is dropped, because --reboot-command replaces it"
	f := follow(t, "", nil)
	group := f.group(slots.DefaultGroup)
	isInStatus := func() bool {
		fleet, err := group.Snapshot(t.Context())
		return err == nil && strings.Contains(fmt.Sprint(fleet.Groups[slots.DefaultGroup]), warning)
	}
	f.reload("reboot: {command: [/bin/true]}\n")
	f.logs(warning)
	if out, err := f.command("check"); err != nil || !strings.Contains(out, warning) {
		t.Errorf("check does not warn: %v\n%s", err, out)
	}
	f.await("the warning in the status", isInStatus)
	f.reload("")
	f.await("the end of the warning", func() bool { return !isInStatus() })
}

func TestWarnsWhileTheQuorumIsNotProtected(t *testing.T) {
	const warning = "blockers.quorum is false"
	f := follow(t, "", nil)
	check := func(quorum string) string {
		out, err := f.command("check", "--config", f.dir+"/own.yaml", "--machine-id=m2", "--set=blockers.quorum="+quorum,
			"--set=blockers.inhibitors=false", "--set=blockers.users.block=false", "--set=health.boot_complete=false")
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if off, on := check("false"), check("true"); !strings.Contains(off, "warning    "+warning) || strings.Contains(on, warning) {
		t.Errorf("only the first check must warn:\n%s\n%s", off, on)
	}

	endpoint, group := newGroup(t)
	f.process = start(t, nil, "--endpoint", endpoint, "--sentinel-file="+f.dir+"/wanted",
		"--set=blockers.quorum=false", "--set=machine.store_member=auto")
	f.await("the note in the status", func() bool {
		fleet, err := group.Snapshot(t.Context())
		return err == nil && strings.Contains(fmt.Sprint(fleet.Groups[slots.DefaultGroup]), warning)
	})
}
