//go:build long

// Package rollout tests a rollout as its operator sees it: with real agents on simulated machines, a cluster with a secret and
// users, and a webhook.
package rollout

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	machineCount = 50
	off          = "web-07"
	undrainable  = "web-21"
	lost         = "web-34" // does not come back

	// longestWait covers the minutes in which the agents confirm that a machine is missing.
	longestWait = 8 * time.Minute
)

// site is a cluster, the machines of the group web, and an operator's laptop.
type site struct {
	*testing.T
	dir      string // has the credentials "operator" and "machine"
	machines map[string]*agenttest.Machine
	reboots  map[string]int

	mu       sync.Mutex
	messages map[string]message // by ID
}

// message is what the webhook gets.
type message struct{ ID, Event, Message string }

func newSite(t *testing.T) *site {
	store := harness.StartProtected(t, 3)
	s := &site{T: t, dir: store.Dir, machines: map[string]*agenttest.Machine{}, reboots: map[string]int{}, messages: map[string]message{}}
	store.NewCredentials(t, "operator", "--role", "operator")
	store.NewCredentials(t, "machine", "--role", "reboots")
	webhook := httptest.NewServer(http.HandlerFunc(s.receive))
	t.Cleanup(webhook.Close)
	harness.WriteFile(t, filepath.Join(s.dir, "webhook"), []byte(webhook.URL))
	for i := range machineCount {
		m := agenttest.New(t, fmt.Sprintf("web-%02d", i))
		m.Configure(fmt.Sprintf(`
store: {credentials: %[1]s/machine, timeout: 30s}
machine: {group: web, stage: %[2]d}
rollouts: {reboot: true}
notify: {format: json, url_file: %[1]s/webhook}
poll: 1s`, s.dir, min(i, 1)))
		s.machines[m.Name] = m
	}
	return s
}

func (s *site) receive(_ http.ResponseWriter, r *http.Request) {
	var m message
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		return // its sender has rebooted, and another one repeats it
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.messages[m.ID] = m
	s.Logf("the webhook has received %s: %s", m.Event, m.Message)
}

// received returns the texts of the messages about events whose names begin with a prefix.
func (s *site) received(prefix string) (texts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.messages {
		if strings.HasPrefix(m.Event, prefix) {
			texts = append(texts, m.Message)
		}
	}
	return texts
}

// run runs locksmithctl on the laptop. Meanwhile it boots the machines that have gone down.
func (s *site) run(wantCode int, args ...string) string {
	s.Helper()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(harness.WithTimeout(s, longestWait), harness.Program(s.T, harness.Locksmithctl), args...)
	cmd.Env = []string{"RUNTIME_DIRECTORY=" + s.dir, "LOCKSMITHCTL_CREDENTIALS=" + filepath.Join(s.dir, "operator"), "LOCKSMITHCTL_TIMEOUT=1m"}
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	for tick := time.Tick(100 * time.Millisecond); ; {
		select {
		case <-tick:
			s.bootMachines()
		case err := <-ended:
			if cmd.ProcessState.ExitCode() != wantCode {
				s.Fatalf("locksmithctl %s: %v, want exit code %d\n%s%s", strings.Join(args, " "), err, wantCode, &stderr, &stdout)
			}
			s.Logf("locksmithctl %s\n%s%s", strings.Join(args, " "), &stderr, &stdout)
			return stdout.String()
		}
	}
}

func (s *site) bootMachines() {
	for name, m := range s.machines {
		if !m.IsDown() {
			continue
		}
		s.reboots[name]++
		harness.RemoveAll(s.T, m.Path("down"))
		if m.Crash(); name != lost {
			m.Boot()
		}
	}
}

// follow runs the command that a status suggests for a machine.
func (s *site) follow(status, verb, machine string) {
	s.Helper()
	for line := range strings.Lines(status) {
		_, command, _ := strings.Cut(line, " locksmithctl ")
		if words := strings.Fields(command); slices.Contains(words, verb) && slices.Contains(words, machine) {
			s.run(0, words...)
			return
		}
	}
	s.Fatalf("the status does not suggest to %s %s", verb, machine)
}

// TestFiftyMachines reboots a group in which one machine is off, one cannot be drained, and one does not come back.
func TestFiftyMachines(t *testing.T) {
	s := newSite(t)
	s.machines[undrainable].Configure(`hooks: {before: [[/bin/sh, -c, "test -e DIR/repaired || { echo connections are left; exit 1; }"]]}`)
	for _, m := range s.machines { // one by one: they share the CPUs with the store
		m.Boot()
		m.AwaitLog("state=idle")
	}
	harness.AwaitEvery(t, time.Second, "the agents do not report", func() bool {
		return strings.Contains(s.run(0, "plan", "--group", "web"), fmt.Sprint(machineCount, " idle"))
	})
	s.machines[off].Stop()
	s.run(0, "policy", "--group", "web", "--max", "8")

	status := s.run(3, "rollout", "start", "--group", "web", "--reason", "kernel 6.12", "--stuck-after", "45s", "--wait")
	reasons := map[string]string{off: "does not respond", undrainable: "connections are left", lost: "has not come back"}
	for name, why := range reasons {
		isAbout := func(text string) bool { return strings.Contains(text, name) && strings.Contains(text, why) }
		if !slices.ContainsFunc(strings.Split(status, "\n"), isAbout) {
			t.Errorf("the status does not say that %s %s", name, why)
		}
		harness.Await(t, "no message says that "+name+" "+why, func() bool { return slices.ContainsFunc(s.received("machine_"), isAbout) })
	}
	harness.Await(t, "no message says that the rollout has failed", func() bool { return len(s.received("rollout_failed")) > 0 })
	if got := s.received("machine_"); len(got) != len(reasons) || !strings.Contains(status, "47 of 50 done, 1 failed, 2 stuck") {
		t.Errorf("the messages about machines are %q; want three, and 47 machines done", got)
	}

	harness.WriteFile(t, s.machines[undrainable].Path("repaired"), nil)
	s.follow(status, "retry", undrainable)
	s.run(4, "rollout", "wait")
	s.follow(status, "unlock", lost)
	s.follow(status, "skip", lost)
	s.machines[off].Boot()
	harness.Await(t, off+" does not reboot after its return", s.machines[off].IsDown)
	if status := s.run(0, "rollout", "wait"); !harness.ContainsAll(status, []string{"49 of 50 done, 1 skipped", " on 49 machines", lost + ": skipped by"}) {
		t.Error("the last status lacks the count, the kernels or who was left out")
	}
	harness.Await(t, "no message says that the rollout is done", func() bool { return len(s.received("rollout_done")) > 0 })
	for name := range s.machines {
		if s.reboots[name] != 1 {
			t.Errorf("%s has rebooted %d times", name, s.reboots[name])
		}
	}
}
