//go:build long

package upgrade

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// mixedGroup is a group with one slot, in which each kind of client exists twice: of a release, and new.
type mixedGroup struct {
	*testing.T
	release  string // the directory of its programs
	store    string
	commands []string
	machines []*agenttest.Machine
	zincatis []agenttest.Zincati
}

// TestMixedGroup checks that agents, commands and FleetLock servers of the last release and new ones share their slots.
func TestMixedGroup(t *testing.T) {
	t.Parallel()
	release := filepath.Dir(harness.Released)
	for name, program := range map[string]string{"coordd": harness.Coordd, "released coordd": release + "/coordd", "etcd": harness.Etcd} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newMixedGroup(t, release, program)
			g.run(harness.Locksmithctl, "policy", "--count-missing") // the release must still read and write the policy
			g.run(g.release+"/locksmithctl", "policy", "--breaker", "5")
			g.holdByRestart()
			g.holdEverybody()
			g.rebootInTurn()
			failDrain(t, g.machines[0], g.machines[1], func() { g.wantRefusals("a drain has failed") })
			g.upgradeDuringReboot()
			for _, command := range g.commands {
				if plan := g.run(command, "plan", "--all"); !harness.ContainsAll(plan, []string{"0 of 1 slots taken", "old ", "new "}) {
					t.Errorf("%s has the plan\n%s", command, plan)
				}
				if history := g.run(command, "history"); !harness.ContainsAll(history, []string{"old ", "new "}) {
					t.Errorf("%s has the history\n%s", command, history)
				}
			}
		})
	}
}

func newMixedGroup(t *testing.T, release, program string) *mixedGroup {
	spec := cluster.Spec{Program: program, Plain: true}
	if program != harness.Etcd {
		spec.Flags = []string{"--fleet-lock"}
	}
	g := &mixedGroup{T: t, release: release, store: harness.StartSpec(t, spec).Endpoints()[0], commands: []string{release + "/locksmithctl", harness.Locksmithctl}}
	urls := []string{g.store + "/fleetlock/"}[:len(spec.Flags)]
	for _, command := range g.commands {
		address := harness.FreeAddress(t)
		serve := harness.Command(t, command, "--endpoint", g.store, "serve", "--listen", address)
		serve.Env = []string{}
		harness.Background(t, serve)
		urls = append(urls, "http://"+address+"/")
	}
	for i, url := range urls {
		g.zincatis = append(g.zincatis, agenttest.Zincati{BaseURL: url, Group: "default", ID: "zincati-" + "abc"[i:i+1]})
	}
	g.machines = []*agenttest.Machine{agenttest.New(t, "old"), agenttest.New(t, "new")}
	g.machines[0].Program = g.release + "/locksmithd"
	g.machines[1].Configure(drainSettings)
	for _, m := range g.machines {
		m.Set("store.endpoints", "['"+g.store+"']")
		m.Boot()
		m.AwaitLog("state=idle")
	}
	return g
}

func (g *mixedGroup) try(command string, args ...string) (string, error) {
	cmd := harness.Command(g.T, command, append([]string{"--endpoint", g.store, "--group", "default"}, args...)...)
	cmd.Env = []string{}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (g *mixedGroup) run(command string, args ...string) string {
	g.Helper()
	out, err := g.try(command, args...)
	if err != nil {
		g.Fatalf("%s %q: %v: %s", command, args, err, out)
	}
	return out
}

func (g *mixedGroup) awaitOutput(text string, args ...string) {
	g.Helper()
	harness.Await(g.T, strings.Join(args, " ")+" does not say "+text, func() bool {
		out, _ := g.try(harness.Locksmithctl, args...) // the exit code of a status tells the state
		return strings.Contains(out, text)
	})
}

// wantRefusals checks that no command and no FleetLock client gets a slot.
func (g *mixedGroup) wantRefusals(while string) {
	g.Helper()
	for _, command := range g.commands {
		if _, err := g.try(command, "lock", "other"); err == nil {
			g.Fatalf("%s gets a slot while %s", command, while)
		}
	}
	for _, z := range g.zincatis {
		if z.ID = "other"; z.Lock(g.T) {
			g.Fatalf("%s grants a slot while %s", z.BaseURL, while)
		}
	}
}

// holdByRestart takes the slot of a unit's group for a machine of this group.
func (g *mixedGroup) holdByRestart() {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{g.store}})
	testenv.Must(g.T, err)
	defer client.Close()
	unit, err := slots.NewGroup(client, slots.DefaultPrefix, "unit-nginx.service")
	testenv.Must(g.T, err)
	slot, err := unit.Acquire(harness.Context(g.T), slots.Request{ID: "new", Home: "default", TakenBy: slots.TakenByRestart})
	testenv.Must(g.T, err)
	g.wantRefusals("a machine restarts a unit")
	testenv.Must(g.T, slot.Release(harness.Context(g.T)))
}

// holdEverybody lets each FleetLock server and each command take the slot, and another release it. In the end the group
// is paused, and both agents wait.
func (g *mixedGroup) holdEverybody() {
	for i, z := range g.zincatis {
		if !z.Lock(g.T) {
			g.Fatalf("%s refuses the free slot", z.BaseURL)
		}
		g.wantRefusals(z.BaseURL + " has granted it")
		z.BaseURL = g.zincatis[(i+1)%len(g.zincatis)].BaseURL
		z.Unlock(g.T)
	}
	for i, command := range g.commands {
		other := g.commands[1-i]
		g.run(command, "lock", "operator")
		g.wantRefusals(command + " has taken it")
		g.run(other, "unlock", "operator")
		g.run(command, "pause", "--reason", "test")
		g.wantRefusals(command + " has paused the group")
		g.run(other, "resume")
	}
	g.run(harness.Locksmithctl, "pause", "--reason", "test")
	for _, m := range g.machines {
		m.Want()
		m.AwaitLog("paused")
	}
}

// rebootInTurn resumes the group. Whoever is down keeps all others waiting.
func (g *mixedGroup) rebootInTurn() {
	g.run(g.release+"/locksmithctl", "resume")
	for waiting := slices.Clone(g.machines); len(waiting) > 0; {
		harness.Await(g.T, "no machine reboots", func() bool { return slices.ContainsFunc(waiting, (*agenttest.Machine).IsDown) })
		i := slices.IndexFunc(waiting, (*agenttest.Machine).IsDown)
		m := waiting[i]
		waiting = slices.Delete(waiting, i, i+1)
		m.AwaitDown()
		g.wantRefusals(m.Name + " is down")
		for _, command := range g.commands {
			if status := g.run(command, "status"); !strings.HasSuffix(status, "MACHINE ID\n"+m.Name+"\n") {
				g.Errorf("while %s is down, %s has the status\n%s", m.Name, command, status)
			}
		}
		if slices.ContainsFunc(waiting, (*agenttest.Machine).IsDown) {
			g.Fatal("two machines are down")
		}
		m.Boot()
		m.AwaitLog("state=idle")
	}
}

// upgradeDuringReboot lets each machine go down with one release and return with the other.
func (g *mixedGroup) upgradeDuringReboot() {
	for i, m := range g.machines {
		m.Want()
		m.AwaitDown()
		m.Program = []string{harness.Locksmithd, g.release + "/locksmithd"}[i]
		m.Boot()
		m.AwaitLog("state=verifying")
		m.AwaitLog("state=idle")
	}
}

// drainSettings let a drain fail while the file "broken" exists. The machine is then unhealthy while the file "out" exists.
const drainSettings = `
hooks: {before: [[/bin/sh, -c, "if [ -e DIR/broken ]; then touch DIR/out; exit 1; fi"]]}
health: {exec: [[test, "!", -e, DIR/out]]}
reboot: {back_off: 1h}
`

// failDrain lets the drain of a new agent fail halfway. The old agent must wait until that machine is healthy again.
func failDrain(t *testing.T, old, current *agenttest.Machine, meanwhile func()) {
	t.Helper()
	harness.WriteFile(t, current.Path("broken"), nil)
	current.Want()
	current.AwaitLog(`state="giving up"`)
	old.Want()
	old.AwaitLog("every slot is taken")
	meanwhile()
	if old.IsDown() {
		t.Fatalf("%s reboots while %s is half drained", old.Name, current.Name)
	}
	harness.RemoveAll(t, current.Path("wanted"), current.Path("broken"), current.Path("out"))
	old.AwaitDown()
	current.Stop() // a boot ends its back-off
	for _, m := range []*agenttest.Machine{old, current} {
		m.Boot()
		m.AwaitLog("state=idle")
	}
}

// TestMixedGroupWithReleasedCredentials checks that new agents need no more permissions than the last release has given them.
func TestMixedGroupWithReleasedCredentials(t *testing.T) {
	t.Parallel()
	release := filepath.Dir(harness.Released)
	for name, program := range map[string]string{"coordd": harness.Coordd, "released coordd": release + "/coordd"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := harness.NewSecretFile(t)
			c := harness.StartSpec(t, cluster.Spec{Program: release + "/coordd", SecretFile: file})
			p := harness.Protected{Cluster: c, SecretFile: file, Dir: t.TempDir()}
			create := p.Command(t, release+"/coordctl", append(p.AsRoot(), "credentials", "new", "web", "--role", "reboots")...)
			if out, err := create.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			harness.RestartWith(t, c.Members[0], program)
			testMixedAgents(t, release, fmt.Sprintf("{credentials: %q}", filepath.Join(p.Dir, "web")))
		})
	}
	t.Run("etcd", func(t *testing.T) {
		t.Parallel()
		store := harness.StartSpec(t, cluster.Spec{Program: harness.Etcd, Plain: true}).Endpoints()[0]
		client := harness.NewClient(t, store)
		harness.AddUser(t, client, "web", "locksmith/", authpb.READWRITE)
		harness.EnableAuth(t, client)
		testMixedAgents(t, release, fmt.Sprintf("{endpoints: [%q], username: web, password: web}", store))
	})
}

// testMixedAgents runs an old and a new agent with these settings of the store. A drain fails, and then both reboot.
func testMixedAgents(t *testing.T, release, store string) {
	old, current := agenttest.New(t, "old"), agenttest.New(t, "new")
	old.Program = release + "/locksmithd"
	current.Configure(drainSettings)
	current.Set("machine.store_member", "auto") // so it claims the member
	for _, m := range []*agenttest.Machine{old, current} {
		m.Set("store", store)
		m.Boot()
		m.AwaitLog("state=idle")
	}
	failDrain(t, old, current, func() {})
	current.Want()
	current.AwaitDown()
	if strings.Contains(current.Log(), "permission denied") {
		t.Error("the new agent lacks a permission")
	}
	current.Boot()
	current.AwaitLog("state=idle")
}
