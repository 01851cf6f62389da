package browser

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	cdp "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/admin"
)

// seesProblem waits until the screen shows a problem with all texts.
func (p *page) seesProblem(code string, texts ...string) {
	p.Helper()
	p.await(`[...document.querySelectorAll(".finding")].some((e) => e.dataset.code === $1 && ($2 ?? []).every((text) => e.innerText.includes(text)))`, code, texts)
}

// followProblem clicks on the link of a problem.
func (p *page) followProblem(code string) {
	p.Helper()
	p.await(`[...document.querySelectorAll(".finding a")].some((a) => a.closest(".finding").dataset.code === $1 && !a.click())`, code)
}

// seesBadge waits until the link to a screen has a badge of this colour and meaning.
func (p *page) seesBadge(screen, colour, meaning string) {
	p.Helper()
	p.await(`document.querySelector("header a[href='#/" + $1 + "/'] .badge." + $2)?.ariaLabel === $3`, screen, colour, meaning)
}

// TestOverview takes a cluster through several troubles. Each must show on the overview and in the navigation, and lead to its place.
func TestOverview(t *testing.T) {
	t.Parallel() // most of its time is spent waiting for the page to ask again
	c := start(t, 3)
	store, member := connect(t, c), c.Members[0].ClientURL
	p := open(t, member, "")
	p.sees("All is well.")
	p.seesBadge("overview", "good", "all is well")
	p.inspect("overview-well")

	testFewRights(t, member, store)
	testNoReport(p)
	testHostileName(p, store)
	testStuckRollout(p, store)

	p.visit("#/keys/") // a screen that knows nothing about members
	c.Members[2].Kill()
	p.seesBadge("cluster", "warn", "1 problem")
	p.visit("#/overview/")
	p.seesProblem("member_down", "Member "+c.Members[2].Name, "journalctl -n 20 -u coordd")
	p.inspect("overview-problems")
	p.saveForManual()
	p.followProblem("member_down")
	p.sees("Requests per second")
	p.seesProblem("member_down")
	p.photograph("cluster-member-down")

	p.visit("#/overview/")
	c.Members[1].Kill()
	p.seesProblem("no_quorum", c.Members[1].Name, c.Members[2].Name, "coordctl member plan")
	p.seesBadge("overview", "bad", "1 problem")
	p.sees("If it is cut off, the others may serve")
	p.await(`document.querySelector(".areas [data-key=rollouts] .tag").innerText === "unknown"`)
	p.inspect("overview-no-quorum")

	c.Members[0].Kill()
	p.awaitOld()
	p.seesBadge("overview", "unknown", "state unknown")
	p.inspect("overview-old")
}

// testFewRights checks that a user without a role is not told that all is well.
func testFewRights(t *testing.T, member string, store *clientv3.Client) {
	_, err := store.UserAdd(harness.Context(t), "anna", "secret")
	testenv.Must(t, err)
	p := openTab(t, member, "")
	p.signIn("anna", "secret")
	p.sees("It is not known whether all is well.")
	p.sees("the user needs the role status-viewer")
	p.seesBadge("overview", "unknown", "state partly unknown")
	p.await(`!document.querySelector(".verdict.good, .areas [data-key=machines] .good")`)
	p.inspect("overview-few-rights")
	p.visit("#/rollouts/")
	p.sees("anna may not see this")
	p.inspect("refused")
	p.hide(true)
}

// testNoReport checks a member that serves the console and no report, as one that is embedded in another program does.
func testNoReport(p *page) {
	eval[any](p, `{
		window.realFetch = fetch;
		window.fetch = (url, options) => realFetch(url.pathname === "/status/v1" ? "/no/such/route" : url, options);
	}`)
	p.sees("The state of the cluster is unknown. This member does not report it")
	p.seesBadge("overview", "unknown", "state unknown")
	p.await(`!document.querySelector(".good")`)
	eval[any](p, `{ window.fetch = realFetch }`)
}

// testHostileName checks that a name stays text, that it leads to its place, and that a command with it is copied as it is shown.
func testHostileName(p *page, store *clientv3.Client) {
	const name = `<img src=x>'$(id)#?`
	runJob(p.T, store, name, 0, os.ErrNotExist)
	p.seesProblem("job_failed", "The job "+name+" has failed.")
	p.await(`!document.querySelector("main img")`)

	const command = `coordctl jobs '<img src=x>'\''$(id)#?'  # shows its runs`
	_, err := chromedp.CallBrowser(p.ctx, cdp.SetPermission, cdp.SetPermissionParams{
		Permission: &cdp.PermissionDescriptor{Name: "clipboard-read"}, Setting: cdp.PermissionSettingGranted,
	})
	testenv.Must(p, err)
	p.press("Copy " + command)
	p.sees("The command is copied.")
	if copied := eval[string](p, `navigator.clipboard.readText()`); copied != command {
		p.Errorf("the clipboard has %q, want %q", copied, command)
	}

	p.followProblem("job_failed")
	p.sees("Last runs of " + name)
	p.seesProblem("job_failed")
	testenv.Must(p, admin.ForgetJob(harness.Context(p), store, name))
}

// testStuckRollout checks that the overview and the navigation lead to a stuck rollout, although another one is newer.
func testStuckRollout(p *page, store *clientv3.Client) {
	stuck, newer := &stagedGroup{T: p.T, store: store, name: "web"}, &stagedGroup{T: p.T, store: store, name: "db"}
	for _, g := range []*stagedGroup{stuck, newer} {
		g.add(3, 1)
		g.flush()
		p.visit("#/rollouts/" + g.name)
		p.startRollout("kernel 6.12", "Reboot 3 machines?")
	}
	stuck.backdate(time.Now().Add(-30 * time.Minute))
	stuck.reboot(0, time.Now().Add(-25*time.Minute), 2, "down", "")
	stuck.flush()
	p.seesBadge("rollouts", "warn", "1 problem")
	const arrived = `location.hash === "#/rollouts/web?id=" + $1 && document.body.innerText.includes("Needs an operator")`
	p.visit("#/rollouts/")
	p.await(arrived, stuck.id)
	p.visit("#/overview/")
	p.seesProblem("rollout_stuck", "web-0", "locksmithctl rollout skip --id "+stuck.id+" web-0")
	p.followProblem("rollout_stuck")
	p.await(arrived, stuck.id)
}

// TestFirstGroup checks on which group the screens open.
func TestFirstGroup(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	store := connect(t, c)
	p := open(t, c.Members[0].ClientURL, "#/keys/")
	opensOn := func(screen, group string) {
		t.Helper()
		p.visit("#/overview/")
		p.visit("#/" + screen + "/")
		p.await(`location.hash === $1`, "#/"+screen+"/"+group)
	}
	g := &stagedGroup{T: t, store: store, name: "idle"}
	g.put("locksmith/slots/groups/default/policy", slots.Policy{Max: new(2)}) // it has no machines, and comes first
	g.add(2, 1)
	g.flush()
	opensOn("reboots", "idle")
	opensOn("rollouts", "idle")

	busy, err := slots.NewGroup(store, slots.DefaultPrefix, "rebooting")
	testenv.Must(t, err)
	_, err = busy.Acquire(harness.Context(t), slots.Request{ID: "busy-1", Since: time.Now()})
	testenv.Must(t, err)
	opensOn("reboots", "rebooting")

	for _, part := range []string{"machines", "missing"} {
		g.put("locksmith/"+part+"/troubled/id-1/lost", map[string]any{"hostname": "lost", "seen": time.Now()})
	}
	g.flush()
	p.seesBadge("reboots", "warn", "1 problem")
	opensOn("reboots", "troubled")
	p.seesProblem("machine_missing", "lost")
	p.visit("#/overview/")
	p.followProblem("machine_missing")
	p.await(`document.querySelector(".panel h2")?.innerText === "lost" && document.querySelector("tr.chosen")`)
	p.photograph("reboots-missing")
}

// TestEmptyScreens inspects each empty screen, and runs the command that it suggests. The screen must then show an entry.
func TestEmptyScreens(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Size: 1, NoUsers: true})
	member := c.Members[0].ClientURL
	p := openTab(t, member, "")
	for _, screen := range []string{"keys", "space", "locks", "jobs", "reboots", "rollouts", "live", "users"} {
		p.visit("#/" + screen + "/")
		p.await(`document.querySelector(".empty pre")`)
		p.inspect("empty-" + screen)
	}

	g := &stagedGroup{T: t, store: connect(t, c), name: "web"} // in place of the agents, which need systemd
	for _, screen := range []string{"space/", "live/app/", "jobs/", "locks/", "rollouts/web", "users/"} {
		if screen == "rollouts/web" {
			g.add(2, 1)
			g.flush()
		}
		p.visit("#/" + screen)
		p.await(`/^(coordctl|locksmithctl) /.test(document.querySelector(".empty pre")?.innerText)`)
		command := exec.CommandContext(t.Context(), "sh", "-c", "exec "+p.text(".empty pre"))
		command.Env = append(os.Environ(), "PATH="+testenv.Bin(t)+":"+os.Getenv("PATH"), "ETCDCTL_ENDPOINTS="+member, "LOCKSMITHCTL_ENDPOINT="+member)
		command.Stdin = strings.NewReader("secret\nsecret\n")
		command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) } // it ends its child too
		harness.Background(t, command)
		p.await(`!document.querySelector(".empty")`)
	}
}

// TestFailedMachine checks that a machine which stops its rollout is one problem, is red, and that no screen repeats the cause.
func TestFailedMachine(t *testing.T) {
	t.Parallel()
	const why = "not healthy 15m after the boot: nginx.service is failed"
	c := start(t, 1)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	g.add(3, 1)
	g.flush()
	p := open(t, c.Members[0].ClientURL, "#/rollouts/web")
	p.startRollout("kernel 6.12", "Reboot 3 machines?")
	g.backdate(time.Now().Add(-5 * time.Minute))
	g.reboot(0, time.Now().Add(-4*time.Minute), 3, "failed", why)
	g.flush()
	ctx := harness.Context(t)
	group, err := slots.NewGroup(g.store, slots.DefaultPrefix, g.name)
	testenv.Must(t, err)
	slot, err := group.Acquire(ctx, slots.Request{ID: "web-0", Hostname: "web-0", TakenBy: slots.TakenByAgent, Since: time.Now()})
	testenv.Must(t, err)
	testenv.Must(t, slot.SetPhase(ctx, slots.Rebooting, "boot-1", ""))
	testenv.Must(t, slot.Fail(ctx, why, time.Now()))

	const says = `document.querySelector("main").innerText.split("not healthy").length - 1 === $1`
	p.visit("#/overview/")
	p.seesProblem("machine_failed", why, "Effect: Rollout "+g.id, "rollout retry")
	p.seesBadge("overview", "bad", "1 problem")
	p.await(says, 1)
	p.followProblem("machine_failed")
	p.await(`document.querySelector("tr.chosen .tag.bad")?.innerText === "failed" && !document.querySelector("main .tag.good")`)
	p.sees("web-0 has failed: " + why)
	p.await(says, 2) // the problem, and its line in the history
	p.inspect("reboots-failed")
}
