package browser

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/coordd/coordd/e2e/internal/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestConsole goes through the screens at one member of three.
func TestConsole(t *testing.T) {
	c := start(t, 3)
	store := connect(t, c)
	member := c.Members[0].ClientURL
	for _, screen := range []struct {
		name string
		test func(*testing.T, string, *clientv3.Client)
	}{
		{"text", testText}, {"edit", testEdit}, {"place", testPlace}, {"sizes", testSizes}, {"history", testHistory},
		{"restore", testRestore}, {"json", testJSON}, {"search", testSearch}, {"files", testFiles}, {"space", testSpace},
		{"bytes", testUnchangedBytes}, {"names", testNames}, {"windows", testWindowsFiles}, {"fields", testFields},
		{"import of get", testImportOfGet}, {"formats", testFormats},
		{"lost request", testLostRequest}, {"slow member", testSlowMember}, {"cluster pause", testClusterPause},
		{"locks", testLocks}, {"shards", testShards}, {"jobs", testJobs}, {"reboots", testReboots}, {"turns", testTurns}, {"forget", testForget},
		{"rollouts", testRollouts}, {"large rollout", testLargeRollout}, {"needed", testNeeded}, {"update", testUpdate},
		{"live", testLive}, {"access", testAccess}, {"shortcuts", testShortcuts},
	} {
		t.Run(screen.name, func(t *testing.T) { screen.test(t, member, store) })
	}
	t.Run("members", func(t *testing.T) { testMembers(t, c, store) })
}

func testLive(t *testing.T, member string, store *clientv3.Client) {
	p := open(t, member, "#/live/feed/")
	p.sees("Waiting for changes")
	put(t, store, "feed/a", "first")
	p.sees("first")

	p.press("Pause")
	p.awaitStreams()
	put(t, store, "feed/a", "unseen")
	p.press("Resume")
	p.sees("Changes before this line may be missing")
	put(t, store, "feed/a", "second")
	p.sees("second")
	p.await(`!document.body.innerText.includes("unseen")`)

	// One stream at a time, and none while the page is hidden.
	p.awaitStreams("/v3/watch")
	p.visit("#/cluster/")
	p.awaitStreams("/coord.v1/members/observe")
	p.hide(true)
	p.awaitStreams()
	p.hide(false)
	p.awaitStreams("/coord.v1/members/observe")
}

// testAccess inspects the screens with what the other tests have left in the store, and checks that the keyboard is sufficient.
func testAccess(t *testing.T, member string, store *clientv3.Client) {
	written := put(t, store, "keyboard/a", "before")
	p := open(t, member, "#/keys/")
	for _, screen := range []string{"overview/", "cluster/", "keys/text/?view=list", "keys/text/?key=text/large", fmt.Sprintf("keys/?revision=%d&view=changes", written-1), "reboots/db?machine=db-3", "live/",
		"rollouts/app", "rollouts/api", "reboots/shop", "space/", "users/", "keys/search/?find=needle"} {
		p.visit("#/" + screen)
		p.awaitLoaded()
		p.inspect("filled-" + screen)
	}

	p.visit(fmt.Sprintf("#/keys/keyboard/?revision=%d", written))
	p.sees("before")
	tabTo := func(label string) {
		for range 50 {
			if eval[string](p, `document.activeElement.ariaLabel ?? document.activeElement.innerText`) == label {
				return
			}
			p.do(chromedp.KeyEvent(kb.Tab))
		}
		t.Fatalf("the keyboard does not reach %q", label)
	}
	tabTo("a")
	p.do(chromedp.KeyEvent(kb.Enter))
	p.sees("written 1 time")
	tabTo("Revision")
	p.do(chromedp.KeyEvent(kb.ArrowLeft))
	p.sees("There was no such key at this revision.")
	tabTo("Revision") // the field has kept the focus
	p.do(chromedp.KeyEvent(kb.ArrowRight))
	p.sees("written 1 time")
	tabTo("revision")
	p.sees("Number of a state of the store.")
}

func testShortcuts(t *testing.T, member string, _ *clientv3.Client) {
	p := open(t, member, "#/cluster/")
	p.sees("Connected")
	p.do(chromedp.KeyEvent("?"))
	p.sees("Go to Keys")
	p.confirm("Close")
	for keys, title := range map[string]string{"gh": "Overview", "gk": "Keys", "gs": "Space", "gl": "Locks", "gj": "Jobs", "gr": "Reboots", "go": "Rollouts", "gv": "Live", "gu": "Users", "gc": "Cluster"} {
		p.do(chromedp.KeyEvent(keys))
		p.await(`document.querySelector("h1")?.innerText === $1`, title)
	}
	p.do(chromedp.KeyEvent("gc"))
	p.sees("Requests per second")
	p.do(chromedp.KeyEvent("/"))
	p.await(`document.activeElement.name === "find"`)
	p.do(chromedp.KeyEvent("gl?" + kb.Enter)) // in a field these are letters
	p.await(`location.hash.startsWith("#/keys/?find=") && location.hash.endsWith("gl%3f")`)
}

// hide makes the page believe that its tab is hidden, or shown again.
func (p *page) hide(hidden bool) {
	eval[any](p, `{ Object.defineProperty(document, "hidden", {value: $1, configurable: true}); document.dispatchEvent(new Event("visibilitychange")) }`, hidden)
}

// TestTLS opens the console of a member with a self-signed certificate.
func TestTLS(t *testing.T) {
	c := startSpec(t, cluster.Spec{Size: 1, ClientScheme: "https", Flags: []string{"--auto-tls"}})
	openTab(t, c.Members[0].ClientURL, "").sees("Whether all is well")
}
