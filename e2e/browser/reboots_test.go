package browser

import (
	"encoding/json"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// locksmithctlFor returns a function that runs locksmithctl for a group, and returns its output.
func locksmithctlFor(t *testing.T, member, group string) func(arguments ...string) []byte {
	return func(arguments ...string) []byte {
		t.Helper()
		arguments = append([]string{"--endpoint", member, "--group", group}, arguments...)
		out, err := exec.CommandContext(harness.Context(t), testenv.Program(t, "locksmithctl"), arguments...).Output()
		if err != nil {
			t.Fatalf("locksmithctl %v: %v", arguments, err)
		}
		return out
	}
}

// testReboots tests all actions of the screen Reboots, and checks the results with locksmithctl.
func testReboots(t *testing.T, member string, _ *clientv3.Client) {
	locksmithctl := locksmithctlFor(t, member, "web")
	type plan struct {
		Policy   struct{ Max int }
		Standing struct{ Pause *struct{ Reason string } }
		Machines []struct{ ID string }
	}
	planned := func() (p plan) {
		t.Helper()
		if err := json.Unmarshal(locksmithctl("-o", "json", "plan"), &p); err != nil {
			t.Fatal(err)
		}
		return p
	}

	p := open(t, member, "#/reboots/web")
	p.sees("No machine takes part yet")
	locksmithctl("lock", "web-7")
	p.sees("web-7 has a slot. None waits.")
	p.seesInRow("web-7", "holds a slot, and may be down")

	p.press("Pause…")
	p.fill("reason", markup)
	p.press("Pause")
	p.sees("Reboots are paused since")
	p.sees(markup)
	if pause := planned().Standing.Pause; pause == nil || pause.Reason != markup {
		t.Errorf("the group has the pause %v, want one with the reason", pause)
	}
	p.press("Resume…")
	p.press("Resume")
	p.press("Set the limit…")
	p.fill("max", "3")
	p.press("Set the limit")
	p.sees("At most 3 machines may be down at once.")
	if now := planned(); now.Standing.Pause != nil || now.Policy.Max != 3 {
		t.Errorf("after resume and a limit of 3, the plan is %+v", now)
	}

	p.press("Unlock…")
	p.fill("reason", "power supply")
	p.press("Unlock")
	p.sees("No machine has a slot.")
	p.sees("power supply")
	if now := planned(); len(now.Machines) != 0 {
		t.Errorf("after the unlock, the plan is %+v", now)
	}
}

// testClusterPause checks that the page says that reboots continue only when the pauses of the group and of the cluster have ended.
func testClusterPause(t *testing.T, member string, store *clientv3.Client) {
	p := open(t, member, "#/reboots/mail")
	for _, button := range []string{"Pause…", "Pause the cluster…"} {
		p.press(button)
		p.fill("reason", "an incident")
		p.confirm("Pause")
	}
	p.sees("The whole cluster is paused since")
	p.photograph("paused")
	p.press("Resume…")
	p.confirm("Resume")
	p.sees("The pause of the group has ended. No machine gets a slot now: the whole cluster is paused.")
	p.press("Resume the cluster…")
	p.confirm("Resume")
	p.sees("Reboots of mail continue.")
	group, err := slots.NewGroup(store, slots.DefaultPrefix, "mail")
	testenv.Must(t, err)
	_, err = group.Acquire(harness.Context(t), slots.Request{ID: "mail-1"})
	testenv.Must(t, err)
	p.await(`[...document.querySelectorAll(".log li")].slice(0, 5).every((e, i) => e.innerText.includes($1[i])) &&
		document.querySelector(".log li:nth-child(5)") !== null`,
		[]string{"mail-1 got a slot", "the pause of the whole cluster was ended", "the pause was ended", "the whole cluster was paused: an incident", "reboots were paused"})

	// The cluster's limit is named while it is the tighter one.
	_, err = group.SetMax(harness.Context(t), 100)
	testenv.Must(t, err)
	for _, limit := range []struct {
		max  *int
		text string
	}{{new(50), "At most 50 machines may be down at once in the whole cluster, and "}, {nil, "At most 100 machines may be down at once."}} {
		_, _, err = group.Fleet.ChangePolicy(harness.Context(t), func(p *slots.Policy) { p.Max = limit.max })
		testenv.Must(t, err)
		p.sees(limit.text)
	}
}

// testTurns checks when the page expects the turns of a machine in the queue, and of one whose window is closed.
func testTurns(t *testing.T, member string, store *clientv3.Client) {
	ctx, now := harness.Context(t), time.Now()
	group, err := slots.NewGroup(store, slots.DefaultPrefix, "db")
	testenv.Must(t, err)
	lease, err := store.Grant(ctx, 3600)
	testenv.Must(t, err)
	earlier, err := group.Acquire(ctx, slots.Request{ID: "db-0", Since: now})
	testenv.Must(t, err)
	testenv.Must(t, earlier.ReleaseReturned(ctx, now.Add(10*time.Hour))) // so a reboot takes ten hours
	_, err = group.Acquire(ctx, slots.Request{ID: "db-1", Since: now})
	testenv.Must(t, err)
	testenv.Must(t, group.Enqueue(ctx, lease.ID, slots.Request{ID: "db-2", Since: now}))
	opens := now.Add(30*time.Hour + 30*time.Minute)
	testenv.Must(t, group.Report(ctx, lease.ID, slots.Status{ID: "db-3", State: "closed", Wanted: "a new kernel", Blocked: []string{"the window is closed"}, Opens: opens}))

	p := open(t, member, "#/reboots/db")
	p.sees("it opens " + human.Time(opens) + ", in 1d6h")
	const turns = `[...document.querySelectorAll("[data-label='Expected turn']")].map((cell) => cell.innerText.split(", ").at(-1)).join().match($1) !== null`
	p.await(turns, `^,in (10h|9h\d+m),in 1d6h$`)
	testenv.Must(t, group.Pause(ctx, slots.Pause{By: "root", Reason: "a holiday", Since: now}))
	p.await(turns, "^,cannot be foreseen,cannot be foreseen$")
}

// testForget checks how the page shows a missing machine and a restart, and ends both.
func testForget(t *testing.T, member string, store *clientv3.Client) {
	ctx := harness.Context(t)
	for _, key := range []string{"locksmith/machines/lb/id-1/lb-1", "locksmith/missing/lb/id-1/lb-1"} {
		_, err := store.Put(ctx, key, `{"hostname":"lb-1","kernel":"6.12","kernel_before":"6.1","seen":"2026-03-01T12:00:00Z"}`)
		testenv.Must(t, err)
	}
	p := open(t, member, "#/reboots/lb")
	p.sees("1 machine is missing. Missing machines count as down.")
	p.sees("locksmithctl --group lb forget lb-1")
	p.press("lb-1")
	p.sees("Kernel: 6.12; before its last reboot 6.1")
	p.sees("Last seen 2026-03-0")
	p.press("Forget…")
	p.fill("reason", "scrapped")
	p.press("Forget")
	p.sees("lb-1 was forgotten: scrapped")

	unit, err := slots.NewGroup(store, slots.DefaultPrefix, "unit-haproxy.service")
	testenv.Must(t, err)
	_, err = unit.Acquire(ctx, slots.Request{ID: "lb-2", Home: "lb", Reason: "restart of haproxy.service"})
	testenv.Must(t, err)
	p.sees("restarts a service")
	p.press("Unlock…")
	p.fill("reason", "repaired")
	p.press("Unlock")
	p.sees("No machine has a slot.")
}

// TestRefusedFleetLockClient checks that the page shows a client without an agent, and its hold, as locksmithctl plan does.
func TestRefusedFleetLockClient(t *testing.T) {
	c := start(t, 1)
	member := c.Members[0].ClientURL
	locksmithctl := locksmithctlFor(t, member, "edge")
	group, err := slots.NewGroup(connect(t, c), slots.DefaultPrefix, "edge")
	testenv.Must(t, err)

	locksmithctl("hold", "edge-1", "--force", "--for", "1d", "--reason", "a migration")
	request := slots.Request{ID: "edge-1", TakenBy: slots.TakenByFleetLock, Since: time.Now()}
	_, err = group.Acquire(harness.Context(t), request)
	refused, isRefused := errors.AsType[*slots.RefusedError](err)
	if !isRefused {
		t.Fatalf("a client on hold got %v, want a refusal", err)
	}
	testenv.Must(t, group.AddRefusedClient(harness.Context(t), request.ID, refused.Reason(), time.Now()))
	locksmithctlFor(t, member, "unit-nginx.service")("pause", "--reason", "a bad config")

	p := open(t, member, "#/reboots/edge")
	p.sees("No machine has a slot. 1 FleetLock client waits.")
	p.seesInRow("edge-1", refused.Reason().String())
	p.sees("Restarts in group unit-nginx.service are PAUSED")
	p.inspect("fleetlock")
	p.pressIn("edge-1", "End hold…", "Other machines on hold")
	p.confirm("End the hold")
	p.await(`!document.body.innerText.includes("Other machines on hold")`)
	if holds := locksmithctl("-o", "json", "hold"); strings.TrimSpace(string(holds)) != "[]" {
		t.Errorf("the group has the holds %s, want none", holds)
	}
}

// TestPauseEndsMeanwhile checks that a pause needs a reason, and that nothing on the page claims a pause after its end.
func TestPauseEndsMeanwhile(t *testing.T) {
	member := start(t, 1).Members[0].ClientURL
	locksmithctl := locksmithctlFor(t, member, "web")
	locksmithctl("lock", "web-7")

	p := open(t, member, "#/reboots/web")
	p.press("Pause…")
	p.fill("reason", "   ")
	p.press("Pause")
	p.sees("reason: it has only spaces")
	p.fill("reason", "a storm")
	p.confirm("Pause")
	p.sees("Reboots are paused since")

	// The notice warns that web-7 continues, so it stays. It must still be true after a colleague has resumed.
	p.await(`/\d\d:\d\d.*: You paused the reboots of web\. Warning: /.test(document.getElementById("notice").innerText)`)
	locksmithctl("resume")
	p.sees("the pause was ended")
	p.await(`!/(is|are) paused/.test(document.body.innerText)`)
}

func TestFocusDoesNotMoveToAnotherMachine(t *testing.T) {
	member := start(t, 1).Members[0].ClientURL
	locksmithctl := locksmithctlFor(t, member, "web")
	locksmithctl("set-max", "3")
	for _, machine := range []string{"web-1", "web-2", "web-3"} {
		locksmithctl("lock", machine)
	}
	const focused = `document.activeElement.closest("tr")?.querySelector("bdi").innerText`

	p := open(t, member, "#/reboots/web")
	p.seesInRow("web-3", "holds a slot")
	eval[any](p, `[...document.querySelectorAll("tr")].find((row) => row.innerText.includes("web-2")).querySelector("button").focus()`)

	for _, step := range []struct{ unlocked, want string }{{"web-1", "web-2"}, {"web-2", "none"}} {
		locksmithctl("unlock", step.unlocked)
		p.await(`![...document.querySelectorAll("tr")].some((row) => row.innerText.includes($1))`, step.unlocked)
		if got := eval[string](p, focused+` ?? "none"`); got != step.want {
			t.Errorf("after %s has gone, the focus is at the machine %s, want %s", step.unlocked, got, step.want)
		}
	}
}
