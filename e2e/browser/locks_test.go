package browser

import (
	"bufio"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// acquire requests a lock over HTTP and returns the lines of the response.
func acquire(ctx context.Context, t *testing.T, member, lock string) <-chan string {
	t.Helper()
	response := request(ctx, t, member, "/coord.v1/locks/acquire", lock)
	told := make(chan string, 1000) // more than the renewals during a test
	go func() {
		defer close(told)
		defer response.Body.Close()
		for lines := bufio.NewScanner(response.Body); lines.Scan(); {
			told <- lines.Text()
		}
	}()
	return told
}

// awaitLine waits for a line with these texts.
func awaitLine(t *testing.T, told <-chan string, texts ...string) {
	t.Helper()
	late := time.After(harness.Timeout)
	for {
		select {
		case line, ok := <-told:
			found := ok
			for _, text := range texts {
				found = found && strings.Contains(line, text)
			}
			if found {
				return
			}
			if !ok {
				t.Fatalf("the stream has ended without a line that contains %q", texts)
			}
		case <-late:
			t.Fatalf("timeout: no line contains %q", texts)
		}
	}
}

func testLocks(t *testing.T, member string, client *clientv3.Client) {
	ctx := harness.WithTimeout(t, 4*harness.Timeout)
	p := open(t, member, "#/locks/")
	p.sees("Nobody holds anything.")
	holder := acquire(ctx, t, member, `{"name": "backup", "identity": "web-1", "reason": "<b>nightly</b>"}`)
	awaitLine(t, holder, "granted")
	next := acquire(ctx, t, member, `{"name": "backup", "identity": "second"}`)
	awaitLine(t, next, "waiting")
	p.sees("<b>nightly</b>")
	p.sees("1 waiting")
	p.await(`/web-1.* holds for \d+\w+\n/.test(document.body.innerText)`)
	p.await(`/second.* waits for ([2-9]s|\d\ds|\d+m)/.test(document.body.innerText)`) // long enough to be shown later

	p.inspect("locks")

	p.press("Ask to release…")
	p.fill("reason", "deployment")
	p.press("Ask")
	awaitLine(t, holder, "release_asked", "deployment")
	p.sees("Asked to release by")

	p.press("Break…")
	p.fill("reason", "it hangs")
	p.press("Take it away")
	for range holder { // until the stream ends
	}
	if err := ctx.Err(); err != nil {
		t.Fatalf("the holder's stream did not end: %v", err)
	}
	awaitLine(t, next, "granted")
	p.await(`![...document.querySelectorAll(".card")].some((card) => card.innerText.includes("web-1"))`) // a note may name it
	p.await(`/second.* holds for .*, after waiting \d+/.test(document.body.innerText)`)

	_, err := client.Put(ctx, "/coordd/locks/report/q/state", "monday")
	testenv.Must(t, err)
	blocked := acquire(ctx, t, member, `{"name": "report", "identity": "third"}`)
	p.await(`/third.* waits for [^]*Blocked by the key \/coordd\/locks\/report\/q\/state/.test(document.body.innerText)`)
	p.await(`/third.* waits for ([2-9]s|\d\ds|\d+m)/.test(document.body.innerText)`)
	_, err = client.Delete(ctx, "/coordd/locks/report/q/state")
	testenv.Must(t, err)
	awaitLine(t, blocked, "granted")
	p.await(`/third.* holds for .*, after waiting \d+/.test(document.body.innerText)`)

	request(ctx, t, member, "/coord.v1/barriers/hold", `{"name": "migration"}`).Body.Close()
	p.press("Open…")
	p.seesInDialog("Open the barrier migration?", "All programs that wait at it continue.")
	p.confirm("Open")
	p.await(`!document.querySelector("main").innerText.includes("migration")`)

	session, err := recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: 600})
	testenv.Must(t, err)
	defer session.Close()
	go func() { // it waits until the session is closed
		_, _ = recipes.NewDoubleBarrier(session, "load-test", 3, &recipes.DoubleBarrierOptions{Reason: "<i>north</i>"}).Enter(ctx)
	}()
	latch := recipes.NewLatch(session, "import", nil)
	testenv.Must(t, errors.Join(latch.Set(ctx, 2), latch.CountDown(ctx, "<i>south</i>")))
	p.await(`/load-test[^]*1 of 3 entered[^]*<i>north<\/i>/.test(document.body.innerText)`)
	p.await(`/import[^]*1 of 2 done, 1 missing[^]*Done: <i>south<\/i>/.test(document.body.innerText)`)
	p.inspect("barriers")

	testenv.Must(t, latch.CountDown(ctx, "east"))
	p.await(`!document.querySelector("main").innerText.includes("import")`)
	p.press("Latches")
	p.sees("2 of 2 done, open")
}

func testShards(t *testing.T, member string, client *clientv3.Client) {
	ctx, stop := context.WithCancel(harness.WithTimeout(t, 4*harness.Timeout))
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()

	session, err := recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: 600})
	testenv.Must(t, err)
	defer session.Close()
	parked, err := recipes.NewMutex(session, "mäil/2", nil).Lock(ctx)
	testenv.Must(t, err)
	worker.Go(func() {
		locker := recipes.Locker{Identity: "<b>ada</b>", TTLSeconds: 600}
		_ = locker.Share(ctx, client, "mäil", 4, func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			return nil
		})
	})

	// Only the shard with a waiter has a card of its own.
	p := open(t, member, "#/locks/")
	p.await(`/mäil[^]*3 of 4 owned[^]*unowned\s+1 shard: 2[^]*<b>ada<\/b>[^]*3 shards: 0, 1, 3[^]*mäil\/2/.test(document.body.innerText)`)
	p.await(`!/mäil\/(0|workers)/.test(document.body.innerText)`)
	p.inspect("shards")

	testenv.Must(t, parked.Unlock(ctx))
	p.sees("4 of 4 owned")
	p.fill("name", "3") // the summary does not match, so it cannot stand for the shard
	p.sees("mäil/3")
	p.fill("name", "")
	p.press("Show the locks")
	p.sees("mäil/0")
	p.sees("mäil/workers")
}

func TestLockSearchIgnoresCase(t *testing.T) {
	c := start(t, 1)
	member := c.Members[0].ClientURL
	for _, name := range []string{"Nightly-Backup", "report"} {
		awaitLine(t, acquire(harness.Context(t), t, member, `{"name": "`+name+`"}`), "granted")
	}

	p := open(t, member, "#/locks/")
	p.sees("report")
	p.fill("name", "nightly-BACK")
	p.await(`[...document.querySelectorAll(".card h2")].map((e) => e.innerText).join() === "Nightly-Backup"`)
}

// seesInDialog waits until the open question contains all texts.
func (p *page) seesInDialog(texts ...string) {
	p.Helper()
	p.await(`$1.every((text) => document.querySelector("dialog")?.innerText.includes(text))`, texts)
}

// sessionOf returns a session with an identity, which ends with the test.
func sessionOf(t *testing.T, client *clientv3.Client, identity string) *recipes.Session {
	t.Helper()
	session, err := recipes.NewSession(harness.WithTimeout(t, 4*harness.Timeout), client, &recipes.SessionOptions{Identity: identity, TTLSeconds: 600})
	testenv.Must(t, err)
	t.Cleanup(func() { session.Close() })
	return session
}

func TestLockFilters(t *testing.T) {
	c, ctx := start(t, 1), harness.Context(t)
	session := sessionOf(t, connect(t, c), "ada")
	_, err := recipes.NewSemaphore(session, "db-pool", &recipes.SemaphoreOptions{Limit: 2}).Acquire(ctx, 1)
	testenv.Must(t, err)
	_, err = recipes.NewMutex(session, "db-backup", nil).Lock(ctx)
	testenv.Must(t, err)

	// A click on a kind keeps the search, and the focus.
	const cards = `[...document.querySelectorAll(".card h2")].map((e) => e.innerText).join()`
	p := open(t, c.Members[0].ClientURL, "#/locks/")
	p.await(cards + ` === "db-backup,db-pool"`)
	p.fill("name", "db-")
	eval[any](p, `{
		const kind = [...document.querySelectorAll(".choice a")].find((e) => e.innerText === "Locks");
		kind.focus();
		kind.click();
	}`)
	p.await(cards + ` === "db-backup"`)
	if got := eval[string](p, `document.querySelector("[name=name]").value + " " + document.activeElement.innerText`); got != "db- Locks" {
		t.Errorf("the search and the focus are %q, want db- and Locks", got)
	}

	// A button keeps the focus while a lock comes and goes above it.
	eval[any](p, `document.querySelector(".card .danger").focus()`)
	above, err := recipes.NewMutex(session, "db-archive", nil).Lock(ctx)
	testenv.Must(t, err)
	p.await(cards + ` === "db-archive,db-backup"`)
	testenv.Must(t, above.Unlock(ctx))
	p.await(cards + ` === "db-backup"`)
	if got := p.text(":focus"); got != "Break…" {
		t.Errorf("the focus is on %q, want Break…", got)
	}

	// The filter stays visible after the last of its kind has gone.
	p.press("Break…")
	p.fill("reason", "it hangs")
	p.confirm("Take it away")
	p.sees("No locks that match the search are in use. Choose All to see the other kinds.")
	if got := p.text(".choice [aria-current]"); got != "Locks" {
		t.Errorf("the chosen kind is %q, want Locks", got)
	}
	p.press("All")
	p.await(cards + ` === "db-pool"`)
}

func TestBreakSaysWhatRemains(t *testing.T) {
	c, ctx := start(t, 1), harness.WithTimeout(t, 4*harness.Timeout)
	client := connect(t, c)
	var waiters sync.WaitGroup
	t.Cleanup(waiters.Wait) // they wait until their session is closed
	ada, bob, eve := sessionOf(t, client, "ada"), sessionOf(t, client, "bob"), sessionOf(t, client, "eve")
	must := func(_ any, err error) {
		t.Helper()
		testenv.Must(t, err)
	}

	pool := &recipes.SemaphoreOptions{Limit: 3}
	for _, holder := range []*recipes.Session{ada, bob} {
		must(recipes.NewRWMutex(holder, "shared", nil).RLock(ctx))
		must(recipes.NewSemaphore(holder, "pool", pool).Acquire(ctx, 1))
		must(recipes.NewQueue(holder, "mail", nil).Put(ctx, []byte("letter")))
		must(recipes.NewQueue(holder, "mail", nil).Claim(ctx))
	}
	must(recipes.NewMutex(ada, "single", &recipes.MutexOptions{Reason: "full backup"}).Lock(ctx))
	must(recipes.NewElection(ada, "primary", nil).Campaign(ctx, "10.0.0.1"))
	waiters.Go(func() { _, _ = recipes.NewRWMutex(eve, "shared", nil).Lock(ctx) })
	waiters.Go(func() { _, _ = recipes.NewSemaphore(eve, "pool", pool).Acquire(ctx, 3) })
	waiters.Go(func() { _, _ = recipes.NewMutex(eve, "single", nil).Lock(ctx) })
	waiters.Go(func() { _, _ = recipes.NewElection(eve, "primary", nil).Campaign(ctx, "10.0.0.2") })

	p := open(t, c.Members[0].ClientURL, "#/locks/")
	p.await(`document.querySelectorAll(".waits").length === 4`)
	for name, texts := range map[string][]string{
		"single":  {"full backup", "The next in the queue is eve"},
		"shared":  {"Another holder remains: bob", "this does not free it for eve"},
		"pool":    {"Another holder remains: bob", "This frees 1 place.", "waits until enough places are free"},
		"primary": {"The next candidate is eve"},
		"mail":    {"Another holder remains: bob", "is delivered again"},
	} {
		eval[any](p, `[...document.querySelectorAll(".holds")]
			.find((row) => row.closest(".card").querySelector("h2").innerText === $1 && row.querySelector("strong").innerText === "ada")
			.querySelector(".danger").click()`, name)
		p.seesInDialog("Take "+name+" away from ada", "that command is killed")
		p.seesInDialog(texts...)
		p.confirm("Cancel")
	}
}
