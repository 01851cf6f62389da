package browser

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/coordd/coordd/locksmith/slots"
)

var fleetSize = flag.Int("machines", 600, "machines of TestLargeFleet, at least 600")

// TestLargeFleet checks that the screens load only a part of a large group, count all of it, and can reach every machine.
func TestLargeFleet(t *testing.T) {
	c := start(t, 1)
	g, size, now := &stagedGroup{T: t, store: connect(t, c), name: "web"}, *fleetSize, time.Now()
	g.add(size, 3)
	g.flush()
	p := open(t, c.Members[0].ClientURL, "#/rollouts/web")
	number := func(n int) string { return eval[string](p, `($1).toLocaleString("en")`, n) }
	p.startRollout("kernel 6.12", "Reboot "+number(size)+" machines?")
	eval[any](p, `performance.clearResourceTimings()`) // the start answers with a whole report

	done, last := size/3, g.host(size-1)
	g.backdate(now.Add(-time.Duration(done+1) * 3 * time.Minute))
	for i := range done {
		g.reboot(i, now.Add(-time.Duration(done-i)*3*time.Minute), 4, "done", "")
	}
	g.reboot(done, now.Add(-time.Minute), 1, "failed", "the drain has failed")
	for i := done + 1; i < size; i++ {
		queued := slots.Record{Request: slots.Request{ID: g.host(i), Hostname: g.host(i), Group: g.name, Stage: 1, Since: now, Reason: "kernel 6.12"}, Phase: slots.Waiting}
		g.put("locksmith/queue/web/01-99/"+g.host(i), queued)
	}
	for _, part := range []string{"machines", "missing"} {
		g.put("locksmith/"+part+"/web/lost/lost", map[string]any{"hostname": "lost", "stage": 1, "seen": now})
	}
	g.flush()
	waiting := number(size - done - 1)
	p.sees(fmt.Sprintf("Stage 1 · %s done, 1 failed, %s waiting", number(done-3), waiting))
	p.seesInRow(g.host(done), "the drain has failed", "Retry…")
	p.photograph("fleet-rollouts")
	p.fill("find", "web-4") // a part of many other names
	p.seesInRow("web-4", "done")
	p.fill("find", last)
	p.seesInRow(last, "waiting")
	p.seesInRow(g.host(done), "the drain has failed", "Retry…")

	const rows = `document.querySelectorAll("tbody tr").length === $1`
	p.visit("#/reboots/web")
	p.sees(waiting + " machines wait")
	p.seesInRow("lost", "missing")
	p.sees(number(size-50) + " more machines are not shown.")
	p.await(rows, 51)
	p.photograph("fleet-reboots")
	const largest = `Math.max(...performance.getEntriesByType("resource").filter(({name}) => name.includes("/locksmith/")).map((e) => e.decodedBodySize))`
	if bytes := eval[int](p, largest); bytes == 0 || bytes > 40_000 {
		t.Errorf("the largest answer has %d bytes, want at most 40,000", bytes)
	}
	p.press("Show more")
	p.await(rows, 201)

	eval[any](p, `document.querySelector("[name=find]").focus()`)
	p.do(chromedp.KeyEvent(last))
	p.await(rows, 1)
	g.put("locksmith/slots/groups/web/standing", slots.Standing{Pause: &slots.Pause{Reason: "a holiday", Since: now}})
	g.flush()
	p.sees("a holiday")
	p.await(`document.activeElement.value === $1`, last)
	p.press(last) // the search stays
	p.sees("What happened to it")
	p.await(rows, 1)
	p.photograph("fleet-found")
	p.fill("find", "nobody")
	p.sees("No machine has such a name.")
	p.sees(waiting + " machines wait")
}

// TestLongHistory checks that the history stays complete, whether few or many events are new.
func TestLongHistory(t *testing.T) {
	c := start(t, 1)
	g := &stagedGroup{T: t, store: connect(t, c), name: "web"}
	p := open(t, c.Members[0].ClientURL, "#/reboots/web")
	const shows = `[...document.querySelectorAll(".log strong")].map((e) => e.innerText).join() === Array.from({length: $1}, (_, i) => "web-" + ($2 - i)).join()`
	newest := 0
	for _, events := range []int{40, 2, 20} {
		p.hide(true)
		for range events {
			newest++
			g.put("locksmith/history/web/"+g.host(newest), slots.Event{Kind: slots.Granted, ID: g.host(newest), Time: time.Now()})
			g.flush()
		}
		p.hide(false)
		p.await(shows, 30, newest)
	}
	p.press("Earlier events")
	p.await(shows, 60, newest)
}
