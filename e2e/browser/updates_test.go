package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

const updateUnit = "locksmith-apt-upgrade.service"

// agent reports a machine that can update. The first one is the canary.
func (g *stagedGroup) agent(i int, s slots.Status) {
	s.ID, s.Hostname, s.Stage, s.Since, s.Kernel = g.host(i), g.host(i), min(i, 1), time.Now(), "6.1.0-28"
	s.CountsUnhealthy, s.CountsByDefault = true, true
	s.Rollouts = &slots.Consent{Reboot: true, Update: updateUnit, KnowsUpdates: true, WithoutUsers: true}
	g.put("locksmith/agents/"+g.name+"/"+g.host(i), s)
}

// awaitRollout reports a machine that has needed a reboot for three days.
func (g *stagedGroup) awaitRollout(i int) {
	s := g.statusWithReason(fmt.Sprintf(`{"code": "awaits-rollout", "subject": %q}`, g.name))
	s.State, s.Wanted, s.WantedSince = "blocked", "/run/reboot-required exists", time.Now().Add(-72*time.Hour)
	g.agent(i, s)
}

// statusWithReason returns a status that has only a reason, given as JSON, and its sentence.
func (g *stagedGroup) statusWithReason(reason string) (s slots.Status) {
	testenv.Must(g.T, json.Unmarshal([]byte("["+reason+"]"), &s.Reasons))
	s.Blocked = s.Reasons.Sentences()
	return s
}

// update reports a machine that began some minutes ago, and has taken a minute for each step.
func (g *stagedGroup) update(i, minutes int, progress, update map[string]any, steps ...string) {
	began := time.Now().Add(-time.Duration(minutes) * time.Minute)
	progress["attempt"], progress["waiting"], progress["update"], update["unit"] = 1, began, update, updateUnit
	for n, step := range steps {
		progress[step] = began.Add(time.Duration(n) * time.Minute)
	}
	g.put(fmt.Sprintf("locksmith/rollouts/%s/progress/%s/%[2]s", g.id, g.host(i)), progress)
}

// stageUpdates fills a store for filledScreens.
func stageUpdates(t *testing.T, member string, store *clientv3.Client) {
	g := &stagedGroup{T: t, store: store, name: "api"}
	g.awaitRollout(0)
	g.flush()
	response := request(harness.Context(t), t, member, "/locksmith/v1/rollout/start", `{"group":"api","update":true}`)
	testenv.Must(t, response.Body.Close())
	if response.StatusCode != http.StatusOK {
		t.Fatalf("the update does not start: %s", response.Status)
	}
	g.backdate(time.Now().Add(-5 * time.Minute))
	packages := map[string]any{"count": 1, "first": []string{"nginx 1.22.1-9"}}
	g.update(0, 4, map[string]any{"state": "failed"}, map[string]any{"result": "failed", "packages": packages, "untried": packages}, "updating", "ended")
	g.flush()
}

// seesInRow waits until a row of a machine has all texts, shown or folded.
func (p *page) seesInRow(machine string, texts ...string) {
	p.Helper()
	p.await(`[...document.querySelectorAll("tr")].some((row) =>
		row.querySelector("th bdi")?.textContent === $1 && $2.every((text) => row.textContent.includes(text)))`, machine, texts)
}

// testNeeded reboots the machines that wait for a rollout.
func testNeeded(t *testing.T, member string, store *clientv3.Client) {
	g := &stagedGroup{T: t, store: store, name: "shop"}
	idle := slots.Status{State: "idle"}
	for i := range 3 {
		g.agent(i, idle)
	}
	g.put("locksmith/slots/cluster/rollouts-only/shop", slots.Policy{RolloutsOnly: true})
	g.flush()
	p := open(t, member, "#/rollouts/shop")
	p.press("Start…")
	p.fill("reason", "patch night")
	p.fill("what", "Reboot only machines that need a reboot")
	p.confirm("Show the machines")
	p.sees("No rollout was started: no machine needs a reboot.")
	p.photograph("nothing-to-do")
	p.confirm("Close")

	p.visit("#/reboots/shop")
	p.sees("This group reboots only in rollouts. No machine waits for one.")
	ask := func(question string) {
		t.Helper()
		p.press("Reboot them…")
		p.fill("reason", "patch night")
		p.press("Show the machines")
		p.sees(question)
	}
	g.awaitRollout(0)
	g.awaitRollout(1)
	g.flush()
	p.seesInRow("shop-1", "needs reboot for 3d", "/run/reboot-required exists since 2")
	p.photograph("needed")
	ask("Reboot 2 machines?")
	g.agent(0, idle) // the need ends after the dry run
	g.agent(1, idle)
	g.flush()
	p.confirm("Start")
	p.sees("Nothing to do: no machine needs a reboot.")

	g.awaitRollout(0)
	g.awaitRollout(2)
	g.flush()
	ask("Left out: shop-1: it needs no reboot.")
	p.photograph("needed-question")
	p.confirm("Start")
	p.sees("Reboot: patch night")
	p.sees("0 of 2 done")
}

// testUpdate draws an update with each result, and checks the words of its questions.
func testUpdate(t *testing.T, member string, store *clientv3.Client) {
	type object = map[string]any
	g := &stagedGroup{T: t, store: store, name: "api"}
	for i := range 5 {
		g.agent(i, slots.Status{State: "idle"})
	}
	g.flush()
	p := open(t, member, "#/rollouts/api")
	p.press("Start…")
	p.fill("reason", "patch night")
	p.fill("what", "Update, and reboot if needed")
	p.inspect("update-start")
	p.press("Show the machines")
	p.sees("Update 5 machines?")
	p.confirm("Start")
	p.sees("Update: patch night")

	g.backdate(time.Now().Add(-15 * time.Minute))
	packages := func(count int, first ...string) object { return object{"count": count, "first": first} }
	failure := g.statusWithReason(fmt.Sprintf(`{"code": "update-failed", "subject": %q, "detail": "exit status 100"}`, updateUnit)).Reasons[0]
	g.update(0, 14, object{"state": "done", "kernel": "6.12.9"},
		object{"result": "succeeded", "rebooted": true, "packages": packages(23, "curl 7.88.1-10")}, "draining", "updating", "down", "checking", "ended")
	g.update(1, 9, object{"state": "done"},
		object{"result": "succeeded", "packages": packages(2, "curl 7.88.1-10", markup), "untried": packages(1, markup)}, "draining", "updating", "checking", "ended")
	g.update(2, 5, object{"state": "failed", "why": failure.String(), "reason": failure}, object{"result": "failed"}, "draining", "updating", "ended")
	g.update(3, 2, object{"state": "updating"}, object{"result": "running"}, "draining", "updating")
	g.agent(3, slots.Status{State: "updating", Wanted: "an update", OnlyRollouts: true})
	g.flush()
	p.seesInRow("api-0", "23 packages", "curl 7.88.1-10", "and 22 more", "6.12.9, was 6.1.0-28", "yes")
	p.seesInRow("api-1", "2 packages", "1 that no canary has run"+markup, "6.1.0-28no")
	p.sees("1 machine got a version of a package that no canary has run: api-1")
	p.sees("the update has failed: exit status 100")
	p.seesInRow("api-2", "unknown", "journalctl -u "+updateUnit)
	p.await(`document.querySelectorAll(".lane rect.updating").length === 4 && !document.querySelector(".updates code :not(bdi)")`)
	eval[any](p, `document.querySelectorAll(".updates details").forEach((e) => e.open = true)`)
	p.photograph("update")

	p.pressIn("api-2", "Retry…")
	p.sees("Try the update of api-2 again?")
	p.confirm("Cancel")
	p.press("Cancel…")
	p.sees("An update that runs is not interrupted.")
	p.fill("reason", "enough")
	p.confirm("Cancel the update")
	p.sees("The update is canceled")

	group, err := slots.NewGroup(store, slots.DefaultPrefix, g.name)
	testenv.Must(t, err)
	slot, err := group.Acquire(harness.Context(t), slots.Request{ID: "api-3", Hostname: "api-3"})
	testenv.Must(t, err)
	testenv.Must(t, slot.SetPhase(harness.Context(t), slots.Updating, "", ""))
	p.visit("#/reboots/api")
	p.pressIn("api-3", "Unlock…", "installs updates")
	p.sees("This does not stop the update.")
	p.photograph("update-unlock")
	p.fill("reason", "it hangs")
	p.confirm("Unlock")
	p.sees("Warning: this does not stop the update of api-3")
	p.press("Close")
	p.await(`!document.querySelector("#notice p")`)
	p.seesInRow("api-3", "updating")
}
