package browser

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// TestWhoIsBehind checks the table of updates: its order, its cells, and that it loads only a part of a large group.
func TestWhoIsBehind(t *testing.T) {
	c := start(t, 1)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	ago := func(days time.Duration) time.Time { return time.Now().Add(-days * 24 * time.Hour) }
	for i := range 60 {
		g.agent(i, slots.Status{State: "idle", Updates: slots.Updates{LastComplete: slots.OccurredAt(ago(1))}})
	}
	g.flush()
	g.agent(59, slots.Status{
		State: "blocked", Wanted: "kernel", WantedSince: ago(3),
		Updates: slots.Updates{LastComplete: slots.Occurrence{Known: slots.KnownNever}, LeftOut: markup, KeptBack: "site 3"},
	})
	g.put("locksmith/machines/web/lab/lab", slots.Machine{Hostname: "lab", Kernel: "6.1.0-9", Updates: slots.Updates{LastComplete: slots.OccurredAt(ago(9))}})
	g.flush()

	p := open(t, c.Members[0].ClientURL, "#/reboots/web")
	p.press("See which are behind with updates")
	p.seesInRow(g.host(59), "never", "6.1.0-28", "for 3d", markup, "kept back: site 3")
	p.seesInRow("lab", "absent", "9d ago", "6.1.0-9")
	p.await(`[...document.querySelectorAll("tbody th bdi")].slice(0, 2).map((e) => e.textContent).join() === $1`, g.host(59)+",lab")
	p.sees("11 more machines are not shown.")
	p.inspect("behind")

	p.fill("find", "lab")
	p.await(`document.querySelectorAll("tbody tr").length === 1`)
	p.press("lab")
	p.sees("What happened to it")
}
