package browser

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

// In these tests, somebody else changes the store while the page shows a question.

// meanwhile makes a request as a colleague would, once a question is open.
func (p *page) meanwhile(route, body string) {
	p.Helper()
	p.await(`document.querySelector("dialog")`)
	response := request(harness.Context(p.T), p.T, p.member, "/locksmith/v1/"+route, body)
	defer response.Body.Close()
	if answer, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusOK {
		p.Fatalf("%s %s: %s, %v", route, body, answer, err)
	}
}

// isRefused presses the button of a question, and waits until the question shows a problem with this text.
func (p *page) isRefused(action, text string) {
	p.Helper()
	p.press(action)
	p.await(`document.querySelector("dialog .problem")?.innerText.includes($1)`, text)
}

// givesUp is isRefused that then closes the question.
func (p *page) givesUp(action, text string) {
	p.Helper()
	p.isRefused(action, text)
	p.confirm("Cancel")
}

func TestRebootsChangeMeanwhile(t *testing.T) {
	c := start(t, 1)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	g.add(2, 1)
	g.flush()
	p := open(t, c.Members[0].ClientURL, "#/reboots/web")

	const showsPause = `[...document.querySelectorAll("main .summary p")].some((e) => e.innerText.includes("paused since") && e.innerText.includes($1))`
	for _, scope := range []struct{ suffix, field string }{{"…", `"group":"web"`}, {" the cluster…", `"cluster":true`}} {
		p.press("Pause" + scope.suffix)
		p.meanwhile("pause", `{`+scope.field+`,"reason":"a storm"}`)
		p.fill("reason", "a flood")
		p.confirm("Pause")
		p.await(`/Warning: it was already paused by .*: a storm/.test(document.getElementById("notice").innerText)`)
		p.await(showsPause, "a flood; also paused by")

		p.press("Resume" + scope.suffix)
		p.await(`document.querySelector("dialog")?.innerText.includes("a flood")`)
		p.meanwhile("resume", `{`+scope.field+`,"force":true}`)
		p.meanwhile("pause", `{`+scope.field+`,"reason":"a bad kernel"}`)
		p.givesUp("Resume", "a bad kernel")
		p.await(showsPause, "a bad kernel")
		p.press("Resume" + scope.suffix)
		p.confirm("Resume")

		// Two pauses end only after a second question.
		p.press("Pause" + scope.suffix)
		p.meanwhile("pause", `{`+scope.field+`,"reason":"a storm"}`)
		p.fill("reason", "a fire")
		p.confirm("Pause")
		p.await(showsPause, "a fire; also paused by")
		for _, answer := range []string{"Cancel", "End all"} {
			p.press("Resume" + scope.suffix)
			p.confirm("Resume")
			p.await(`/more than one pause.*a fire.*a storm/s.test(document.querySelector("dialog")?.innerText)`)
			p.confirm(answer)
		}
		p.await("!"+showsPause, "a fire")
	}

	p.press("Set the limit…")
	p.meanwhile("set-max", `{"group":"web","max":0}`)
	p.fill("max", "2")
	p.givesUp("Set the limit", "from 1 to 0")

	const hold = `{"group":"web","machine":"web-1","for":"7d","reason":%q}`
	p.pressIn("web-1", "Hold…")
	p.meanwhile("hold", fmt.Sprintf(hold, "a migration"))
	p.fill("reason", "a backup")
	p.givesUp("Hold", "already has a longer hold")
	p.pressIn("web-1", "End hold…")
	p.meanwhile("hold", fmt.Sprintf(hold, "a repair"))
	p.givesUp("End the hold", "a repair")
}

func TestRolloutChangesMeanwhile(t *testing.T) {
	c := start(t, 1)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	g.add(2, 1)
	g.flush()
	p := open(t, c.Members[0].ClientURL, "#/rollouts/web")

	p.press("Start…")
	p.fill("reason", "a new kernel")
	p.press("Show the machines")
	p.sees("Reboot 2 machines?")
	g.add(3, 1)
	g.flush()
	p.givesUp("Start", "changed since the preview")

	p.press("Start…")
	p.meanwhile("pause", `{"group":"web","reason":"a preview"}`)
	p.fill("reason", "a new kernel")
	p.press("Show the machines")
	p.sees("Reboot 3 machines?")
	p.meanwhile("resume", `{"group":"web"}`)
	p.givesUp("Start", "stopped or resumed meanwhile")
	p.startRollout("a new kernel", "Reboot 3 machines?")

	p.press("Pause…")
	p.meanwhile("rollout/pause", `{"reason":"a storm"}`)
	p.fill("reason", "a flood")
	p.confirm("Pause")
	p.await(`document.querySelector("main .panel").innerText.includes("a flood; also paused by")`)
	p.press("Resume…")
	p.meanwhile("rollout/resume", `{"force":true}`)
	p.meanwhile("rollout/pause", `{"reason":"a bad kernel"}`)
	p.givesUp("Resume", "a bad kernel")

	p.pressIn("web-2", "Skip…")
	p.meanwhile("rollout/skip", `{"machines":["web-2"],"reason":"a broken disk"}`)
	p.fill("reason", "too slow")
	p.givesUp("Skip", "its state is now “skipped”")

	p.press("Cancel…")
	p.meanwhile("rollout/pause", `{"reason":"nothing may reboot"}`)
	p.fill("reason", "not needed")
	p.givesUp("Cancel the rollout", "has paused or resumed")

	p.await(`document.querySelector("main .panel").innerText.includes("nothing may reboot; also paused by")`)
	p.press("Resume…")
	p.confirm("Resume")
	p.confirm("End all")
	p.press("Pause…")
	p.fill("reason", "a break")
	p.confirm("Pause")

	g.backdate(time.Now().Add(-10 * time.Minute))
	g.flush()
	p.pressIn("web-0", "Skip…")
	p.fill("reason", "too slow")
	g.reboot(0, time.Now().Add(-2*time.Minute), 3, "failed", "does not come back healthy")
	g.flush()
	p.givesUp("Skip", "its state is now “failed”")
}

func TestMachinesChangeMeanwhile(t *testing.T) {
	c, ctx := start(t, 1), harness.Context(t)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	g.add(2, 1)
	g.flush()
	group, err := slots.NewGroup(g.store, slots.DefaultPrefix, "web")
	testenv.Must(t, err)
	slot, err := group.Acquire(ctx, slots.Request{ID: "web-0", Hostname: "web-0", BootID: "a"})
	testenv.Must(t, err)
	enter := func(phases ...slots.Phase) {
		for _, phase := range phases {
			testenv.Must(t, slot.SetPhase(ctx, phase, "a", ""))
		}
	}
	enter(slots.Draining, slots.Updating, slots.Verifying)
	testenv.Must(t, group.Pause(ctx, slots.Pause{By: "ann", Reason: "lunch", Since: time.Now()}))
	p := open(t, c.Members[0].ClientURL, "#/reboots/web")

	// The circuit breaker counts a failure that the operator has not seen.
	p.press("Resume…")
	p.sees("Paused since")
	testenv.Must(t, slot.Fail(ctx, "the update has failed", time.Now()))
	p.givesUp("Resume", "Machines have failed")
	p.sees("the update has failed")
	testenv.Must(t, group.Resume(ctx, "ann", time.Now()))

	// A retry keeps the slot and its fence.
	p.press("Unlock…")
	p.fill("reason", "it is back")
	testenv.Must(t, slot.Redo(ctx))
	enter(slots.Draining, slots.Updating, slots.Rebooting)
	p.givesUp("Unlock", "web-0 has changed meanwhile")

	// A message of the holder is no conflict.
	p = open(t, c.Members[0].ClientURL, "#/reboots/web")
	p.press("Unlock…")
	p.fill("reason", "it is lost")
	testenv.Must(t, slot.SetPhase(ctx, slots.Rebooting, "a", "logind is slow"))
	p.confirm("Unlock")

	// A missing machine returns unhealthy.
	for _, part := range []string{"machines", "missing"} {
		g.put("locksmith/"+part+"/web/lost/lost", map[string]any{"hostname": "lost", "seen": time.Now()})
	}
	g.flush()
	p.pressIn("lost", "Forget…")
	p.fill("reason", "scrapped")
	lease, err := g.store.Grant(ctx, 600)
	testenv.Must(t, err)
	testenv.Must(t, group.Report(ctx, lease.ID, slots.Status{ID: "lost", Hostname: "lost", State: "idle", Unhealthy: true, Since: time.Now()}))
	p.givesUp("Forget", "lost has changed meanwhile")
}

func TestRemoveNoticesAnotherFailure(t *testing.T) {
	c := start(t, 5)
	p := open(t, c.Members[0].ClientURL, "#/cluster/")
	p.awaitRows(memberRows{answering: 5})
	p.pressIn(c.Members[4].Name, "Remove…")
	p.fill("sure", c.Members[4].Name)

	c.Members[3].Kill()
	p.awaitRows(memberRows{answering: 4, silent: 1})
	p.givesUp("Remove", "A voter has come, gone, failed or returned")
}

func TestHolderLeavesMeanwhile(t *testing.T) {
	c, ctx := start(t, 1), harness.Context(t)
	session, err := recipes.NewSession(ctx, connect(t, c), nil)
	testenv.Must(t, err)
	defer session.Close()
	p := open(t, c.Members[0].ClientURL, "#/locks/")

	for button, action := range map[string]string{"Break…": "Take it away", "Ask to release…": "Ask"} {
		hold, err := recipes.NewMutex(session, "nightly", nil).Lock(ctx)
		testenv.Must(t, err)
		p.press(button)
		testenv.Must(t, hold.Unlock(ctx))
		p.fill("reason", "it hangs")
		p.givesUp(action, "holder has already left")
		p.sees("Nobody holds anything.")
	}
}

func TestUsersChangeMeanwhile(t *testing.T) {
	c, ctx := start(t, 1), harness.Context(t)
	store := connect(t, c)
	must := func(_ any, err error) {
		t.Helper()
		testenv.Must(t, err)
	}
	must(store.UserAdd(ctx, "anna", "secret"))
	must(store.RoleAdd(ctx, "readers"))
	p := open(t, c.Members[0].ClientURL, "#/users/")

	p.pressIn("anna", "Delete…")
	must(store.UserGrantRole(ctx, "anna", "root"))
	p.givesUp("Delete", "The roles of this user have changed")

	p.pressIn("readers", "Delete…")
	must(store.UserGrantRole(ctx, "anna", "readers"))
	p.givesUp("Delete", "The users of this role have changed")

	p.pressIn("anna", "New password…")
	must(store.UserDelete(ctx, "anna"))
	p.fill("password", "new")
	p.fill("again", "new")
	p.givesUp("Change the password", "This user no longer exists.")
}

func TestRootCannotBeRemoved(t *testing.T) {
	c, ctx := startSpec(t, cluster.Spec{Size: 1, NoUsers: true, Flags: []string{"--bcrypt-cost", "4"}}), harness.Context(t)
	store := connect(t, c)
	_, err := store.UserAdd(ctx, "root", "secret")
	testenv.Must(t, err)
	_, err = store.UserGrantRole(ctx, "root", "root")
	testenv.Must(t, err)
	_, err = store.AuthEnable(ctx)
	testenv.Must(t, err)

	p := openTab(t, c.Members[0].ClientURL, "#/users/")
	p.signIn("root", "secret")
	p.pressIn("root", "Delete…")
	p.givesUp("Delete", "the cluster needs the user root")
	p.press("Take root from root")
	p.givesUp("Take it away", "the cluster needs the user root")
}

// TestReplaceChecksFirst checks that a replacement that cannot be finished leaves the old member in the cluster.
func TestReplaceChecksFirst(t *testing.T) {
	c := start(t, 3)
	old := c.Members[2]
	store := harness.NewClient(t, c.Members[0].ClientURL)
	fresh, err := c.Prepare()
	testenv.Must(t, err)
	p := open(t, c.Members[0].ClientURL, "#/cluster/")
	p.sees(allWork)

	old.Kill()
	p.awaitRows(memberRows{answering: 2, silent: 1})
	p.pressIn(old.Name, "Replace…")
	p.fill("name", "new")
	for url, problem := range map[string]string{
		c.Members[1].PeerURL:       c.Members[1].Name + " has this peer URL",
		"http://127.0.0.1:2380":    "use TLS",
		"http://127.0.0.1:0":       "port 0",
		"http://me@127.0.0.1:2380": "remove user",
	} {
		p.fill("url", url)
		p.isRefused("Replace", problem)
	}

	testenv.Must(t, old.Start())
	p.awaitRows(memberRows{answering: 3})
	p.fill("url", fresh.PeerURL)
	p.givesUp("Replace", old.Name+" answers again")

	p.press("Add a member…")
	p.fill("name", "learner")
	p.fill("url", fresh.PeerURL)
	p.confirm("Add")
	p.confirm("Close")
	another, err := c.Prepare()
	testenv.Must(t, err)
	p.awaitRows(memberRows{answering: 3, silent: 1, learners: 1})
	p.pressIn(old.Name, "Replace…")
	p.fill("name", "new")
	p.fill("url", another.PeerURL)
	p.fill("sure", old.Name)
	p.givesUp("Replace", "Promote or remove that one first")

	list, err := store.MemberList(harness.Context(t))
	testenv.Must(t, err)
	if len(list.Members) != 4 {
		t.Errorf("the members are %v, want the three voters and the learner", list.Members)
	}
}
