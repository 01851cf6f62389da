//go:build long

// Package migration tests docs/guides/switching.md. Each row of its tables has a test, which takes the settings and commands from
// the row, and runs them with real agents, a real store and a real API server of Kubernetes.
package migration

import (
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestMain(m *testing.M) { harness.Main(m) }

// section returns the text below a heading.
func section(t *testing.T, heading string) string {
	t.Helper()
	_, text, found := strings.Cut(string(harness.ReadFile(t, "../../docs/guides/switching.md")), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("the page has no section %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// quoted returns what a text has in backquotes.
func quoted(text string) (code []string) {
	for _, match := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text, -1) {
		code = append(code, strings.ReplaceAll(match[1], `\|`, "|"))
	}
	return code
}

// row is the test of one row, with a group of its own.
type row struct {
	*testing.T
	code  []string // what the second column has in backquotes
	store string   // URL
	group string

	// The folders of credentials of the agents and of the commands, if the store has a secret.
	reboots, operator string
}

// testRows runs the test of each row of a section's tables. Its key is the first column, up to the first comma.
func testRows(t *testing.T, heading string, tests map[string]func(*row)) {
	store := harness.StartProtected(t, 1)
	reboots, operator := store.NewCredentials(t, "machine", "--role", "reboots"), store.NewCredentials(t, "alice", "--role", "operator")
	text := regexp.MustCompile(`(?m)^.*\n\|---.*\n`).ReplaceAllString(section(t, heading), "") // the tables' heads
	for _, cells := range regexp.MustCompile(`(?m)^\| (.+?) \| (.+) \|$`).FindAllStringSubmatch(text, -1) {
		key, _, _ := strings.Cut(strings.ReplaceAll(cells[1], "`", ""), ",")
		test := tests[key]
		delete(tests, key)
		t.Run(key, func(t *testing.T) {
			if test == nil {
				t.Fatal("this row has no test")
			}
			t.Parallel()
			group := strings.ToLower(strings.Trim(strings.NewReplacer(" ", "-", "_", "-").Replace(key), "-"))
			test(&row{T: t, code: quoted(cells[2]), store: store.Endpoints()[0], group: group, reboots: reboots, operator: operator})
		})
	}
	for key := range tests {
		t.Errorf("there is no row %s", key)
	}
}

// machine returns a machine of the row's group, which is off.
func (r *row) machine(name string) *agenttest.Machine {
	m := agenttest.New(r.T, r.group+"-"+name)
	m.Set("store.endpoints", "['"+r.store+"']")
	m.Set("store.credentials", "'"+r.reboots+"'")
	m.Set("machine.group", r.group)
	return m
}

// try runs a command line of locksmithctl for the row's group, and returns its standard output.
func (r *row) try(line string) (string, error) {
	r.Helper()
	cmd := harness.Command(r.T, harness.Locksmithctl, append([]string{"--endpoint", r.store, "--group", r.group}, strings.Fields(line)[1:]...)...)
	cmd.Env, cmd.Stderr = []string{"LOCKSMITHCTL_CREDENTIALS=" + r.operator, "LOCKSMITHCTL_TIMEOUT=1m"}, r.Output()
	out, err := cmd.Output()
	return string(out), err
}

// run is try for a command that must succeed.
func (r *row) run(line string) string {
	r.Helper()
	out, err := r.try(line)
	testenv.Must(r, err)
	return out
}

func (r *row) holds(m *agenttest.Machine) bool {
	return strings.Contains(r.run("locksmithctl status"), m.Name)
}

// start boots machines that want a reboot.
func start(machines ...*agenttest.Machine) {
	for _, m := range machines {
		m.Want()
		m.Boot()
	}
}

// cycle reboots a machine, and waits until it is idle again.
func cycle(m *agenttest.Machine) {
	start(m)
	m.AwaitDown()
	m.Boot()
	m.AwaitLog("state=idle")
}

func (r *row) touch(m *agenttest.Machine, name string) { harness.WriteFile(r.T, m.Path(name), nil) }
