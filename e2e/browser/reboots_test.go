package browser

import (
	"encoding/json"
	"os/exec"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// testReboots tests all actions of the screen Reboots, and checks the results with locksmithctl.
func testReboots(t *testing.T, member string, _ *clientv3.Client) {
	locksmithctl := func(arguments ...string) []byte {
		t.Helper()
		out, err := exec.CommandContext(harness.Context(t), testenv.Program(t, "locksmithctl"), append([]string{"--endpoint", member, "--group", "web"}, arguments...)...).Output()
		if err != nil {
			t.Fatalf("locksmithctl %v: %v", arguments, err)
		}
		return out
	}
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
