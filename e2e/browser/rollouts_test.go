package browser

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// stagedGroup is a group without agents. The test writes what they would.
type stagedGroup struct {
	*testing.T
	store *clientv3.Client
	name  string
	id    string        // of its rollout
	puts  []clientv3.Op // until flush
}

func (g *stagedGroup) host(i int) string { return fmt.Sprintf("%s-%d", g.name, i) }

func (g *stagedGroup) put(key string, value any) {
	text, err := json.Marshal(value)
	testenv.Must(g, err)
	g.puts = append(g.puts, clientv3.OpPut(key, string(text)))
}

func (g *stagedGroup) flush() {
	for batch := range slices.Chunk(g.puts, 128) {
		_, err := g.store.Txn(harness.Context(g)).Then(batch...).Commit()
		testenv.Must(g, err)
	}
	g.puts = nil
}

// add adds idle machines. The first ones are canaries.
func (g *stagedGroup) add(machines, canaries int) {
	for i := range machines {
		g.put("locksmith/agents/"+g.name+"/"+g.host(i), slots.Status{
			ID: g.host(i), Hostname: g.host(i), Stage: min(i/canaries, 1), State: "idle", Since: time.Now(), Kernel: "6.1.0-28", CountsUnhealthy: true, CountsByDefault: true,
			Rollouts: &slots.Consent{Reboot: true, WithoutUsers: true},
		})
	}
}

// backdate makes the group's rollout older.
func (g *stagedGroup) backdate(started time.Time) {
	found, err := g.store.Get(harness.Context(g), "locksmith-rollouts/records/"+g.name+"/", clientv3.WithPrefix())
	testenv.Must(g, err)
	var record map[string]any
	testenv.Must(g, json.Unmarshal(found.Kvs[0].Value, &record))
	record["started"], g.id = started, record["id"].(string)
	g.put(string(found.Kvs[0].Key), record)
}

// reboot reports that a machine began at some time, and has taken a minute for each of some steps.
func (g *stagedGroup) reboot(i int, began time.Time, steps int, state, why string) {
	progress := map[string]any{"attempt": 1, "state": state, "why": why, "waiting": began, "kernel": "6.12.9"}
	for n, step := range []string{"draining", "down", "checking", "ended"}[:steps] {
		progress[step] = began.Add(time.Duration(n) * time.Minute)
	}
	if state == "failed" {
		progress["ended"] = began.Add(time.Minute)
	}
	g.put(fmt.Sprintf("locksmith/rollouts/%s/progress/%s/%[2]s", g.id, g.host(i)), progress)
	if i == 0 { // the history tells how long a reboot takes
		history := "locksmith/history/" + g.name + "/" + g.host(i)
		g.put(history+"-1", slots.Event{Kind: slots.Granted, ID: g.host(i), Time: began})
		g.flush()
		g.put(history+"-2", slots.Event{Kind: slots.Returned, ID: g.host(i), Time: began.Add(3 * time.Minute)})
	}
}

func (p *page) startRollout(reason, question string) {
	p.Helper()
	p.press("Start…")
	p.fill("reason", reason)
	p.press("Show the machines")
	p.sees(question)
	p.confirm("Start")
}

// testRollouts draws a rollout of six machines, and tests all actions.
func testRollouts(t *testing.T, member string, store *clientv3.Client) {
	g, now := &stagedGroup{T: t, store: store, name: "app"}, time.Now()
	g.add(6, 1)
	g.flush()
	p := open(t, member, "#/rollouts/app")
	p.sees("This group has had no rollout.")
	reason := markup
	if *screenshot != "" {
		reason = "kernel 6.12"
	}
	p.startRollout(reason, "Reboot 6 machines?")
	p.sees("Reboot: " + reason)

	g.backdate(now.Add(-30 * time.Minute))
	g.reboot(0, now.Add(-29*time.Minute), 4, "done", "")
	g.reboot(1, now.Add(-22*time.Minute), 2, "down", "")
	g.reboot(2, now.Add(-9*time.Minute), 1, "failed", "the drain has failed: exit status 1")
	g.reboot(3, now.Add(-150*time.Second), 3, "checking", "")
	g.flush()
	p.sees("1 of 6 done, 1 failed, 1 stuck, 1 in progress, 2 waiting. Expected end: ")
	p.sees("locksmithctl rollout skip --id " + g.id + " app-1")
	p.sees("Stage 0 · 1 done")
	const bars = `[...document.querySelectorAll(".timeline tr[data-key]")].map((row) => [...row.querySelectorAll("rect")].map((r) => r.classList).join(" ")).join() === $1`
	p.await(bars, "waiting draining down checking,waiting draining down stuck,waiting draining failed,waiting draining down checking,waiting expected,waiting expected")
	p.photograph("rollout-6")
	p.saveForManual()

	p.pressIn("app-4", "Hold…")
	p.fill("for", "7d")
	p.fill("reason", "a migration")
	p.confirm("Hold")
	p.sees("it is on hold until after the rollout expires: a migration")
	p.pressIn("app-4", "End hold…")
	p.confirm("End the hold")
	p.pressIn("app-2", "Retry…")
	p.confirm("Retry")
	p.pressIn("app-1", "Skip…")
	p.fill("reason", "broken")
	p.confirm("Skip")
	p.sees("1 of 6 done, 1 skipped, 1 in progress, 3 waiting")

	p.press("Pause…")
	p.fill("reason", "a look at the graphs")
	p.confirm("Pause")
	p.sees("a look at the graphs")
	p.press("Resume…")
	p.confirm("Resume")
	p.sees("Pause…") // the console refuses to cancel from a page that still shows the pause
	p.press("Cancel…")
	p.fill("reason", "enough")
	p.confirm("Cancel the rollout")
	p.sees("app-4, app-5: the rollout ended before its")
	p.sees("its last attempt has failed") // app-2, whose retry never began
	p.photograph("rollout-canceled")
}

// testLargeRollout checks that each of 500 machines can get a row, and that those with a problem have names.
func testLargeRollout(t *testing.T, member string, store *clientv3.Client) {
	g, now := &stagedGroup{T: t, store: store, name: "farm"}, time.Now()
	g.add(500, 3)
	g.put("locksmith/slots/groups/farm/policy", slots.Policy{Max: new(10)})
	g.flush()
	p := open(t, member, "#/rollouts/farm")
	p.startRollout("kernel 6.12", "Reboot 500 machines?")
	g.backdate(now.Add(-90 * time.Minute))
	for i := range 210 {
		switch began := now.Add(-time.Duration(65000-300*i) * time.Minute / 1000); {
		case i < 3:
			g.reboot(i, now.Add(-89*time.Minute), 4, "done", "")
		case i == 77:
			g.reboot(i, began, 2, "down", "")
		case i >= 206:
			g.reboot(i, began, 2, "down", "")
		default:
			g.reboot(i, began, 4, "done", "")
		}
	}
	g.flush()
	p.sees("205 of 500 done, 1 stuck, 4 in progress, 290 waiting")
	p.sees("Stage 1 · 202 done, 1 stuck, 4 down, 290 waiting")
	p.await(`document.querySelectorAll(".lane rect.expected").length === 29`)
	p.press("Show more")
	p.press("Show more")
	p.await(`document.querySelectorAll(".lane rect.expected").length === 290 && document.querySelectorAll(".timeline tr[data-key]").length === 8`)
	p.photograph("rollout-500")
	p.fill("find", "farm-49")
	p.await(`document.querySelectorAll(".timeline tr[data-key]").length === 11`)
	p.visit("#/rollouts/") // leads to the group that has one
	p.sees("Reboot: kernel 6.12")
	p.await(`location.hash.split("?")[0] === "#/rollouts/farm"`) // it names the rollout too once the overview knows that it is stuck
}
