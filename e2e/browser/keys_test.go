package browser

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// markup would call alert if the page did not escape it.
const markup = `<img src=x onerror=alert(1)><script>alert(2)`

func testText(t *testing.T, member string, store *clientv3.Client) {
	for key, value := range map[string]string{
		"text/" + markup: markup, "text/large": strings.Repeat("v", 1<<20), "text/binary\xff\x00": "\xfe\x00binary",
		"text/עברית": "مرحبا بالعالم", "text/\u202egnp.exe": "hidden order",
	} {
		put(t, store, key, value)
	}
	long := strings.Repeat("k", 1<<20)
	put(t, store, "text/"+long, "a long name")

	p := open(t, member, "#/keys/text/")
	p.press(markup)
	p.await(`document.querySelector("pre.value")?.innerText === $1`, markup)
	p.press("large")
	p.press("Show all 1 MiB")
	p.await(`document.querySelector("pre.value")?.innerText.length === 1 << 20`)
	p.press(`binary\x{ff}\u{0}`)
	p.sees("fe 00 62 69 6e 61 72 79")
	p.press("עברית")
	p.sees("مرحبا بالعالم")
	p.press(`\u{202e}gnp.exe`)
	p.sees("hidden order")
	p.press(long[:100] + "…")
	p.await(`document.querySelector("pre.value")?.innerText === "a long name"`)
	if refused := eval[bool](p, `(() => { try { document.body.innerHTML = "<b>"; return false } catch { return true } })()`); !refused {
		t.Error("a script can parse text as markup")
	}
}

// testPlace checks that a long list and its position stay while a key is opened and closed.
func testPlace(t *testing.T, member string, store *clientv3.Client) {
	putMany(t, store, "place/", 0, 125)
	putMany(t, store, "place/", 125, 125)
	p := open(t, member, "#/keys/place/")
	p.await(`document.querySelectorAll(".keys tbody tr").length === 100`)
	p.press("Show more")
	p.await(`document.querySelectorAll(".keys tbody tr").length === 200`)
	eval[any](p, `{
		window.fewest = 200; // rows at any time
		new MutationObserver(() => window.fewest = Math.min(window.fewest, document.querySelectorAll(".keys tbody tr").length))
			.observe(document, {subtree: true, childList: true});
		[...document.querySelectorAll(".keys a")].find((a) => a.innerText === "0000150").scrollIntoView();
	}`)
	at := eval[float64](p, `scrollY`)
	p.press("0000150")
	p.sees("written 1 time")
	opened := eval[float64](p, `scrollY`)
	eval[any](p, `history.back()`)
	p.await(`!document.body.innerText.includes("written 1 time")`)
	if closed := eval[float64](p, `scrollY`); at == 0 || opened != at || closed != at {
		t.Errorf("the list was at %v, with a key at %v, and after it at %v", at, opened, closed)
	}
	if fewest := eval[int](p, `window.fewest`); fewest != 200 {
		t.Errorf("meanwhile the list had only %d of 200 keys", fewest)
	}
}

// testSizes checks that each folder has a bar, which shows how much of the room it takes.
func testSizes(t *testing.T, member string, store *clientv3.Client) {
	put(t, store, "sizes/small/a", "v")
	for range 3 {
		put(t, store, "sizes/large/a", strings.Repeat("v", 100<<10))
	}
	p := open(t, member, "#/keys/sizes/")
	p.sees("1 key, 78 bytes")
	p.sees("1 key, 100 KiB and 200 KiB of history")
	if share := eval[string](p, `[...document.querySelectorAll(".keys meter")].map((m) => Math.round(100 * m.value / m.max)).join()`); share != "100,0" {
		t.Errorf("the bars of the folders large and small show %s %% of the room, want 100,0", share)
	}
}

func testEdit(t *testing.T, member string, store *clientv3.Client) {
	lease, err := store.Grant(harness.Context(t), 3600)
	if err != nil {
		t.Fatal(err)
	}
	put(t, store, "edit/port", "80", clientv3.WithLease(lease.ID))

	p := open(t, member, "#/keys/edit/?key=edit/port")
	p.sees("left of 1h")
	p.press("Edit")
	p.fill("value", "8080")
	p.press("Review the change")
	p.sees("- 80\n+ 8080")
	if got := contents(t, store, "edit/"); got["edit/port"] != "80" {
		t.Errorf("the page has saved %q before the user confirmed the change", got["edit/port"])
	}
	p.press("Save")
	p.sees("Saved.")
	port, err := store.Get(harness.Context(t), "edit/port")
	if err != nil {
		t.Fatal(err)
	}
	if kv := port.Kvs[0]; string(kv.Value) != "8080" || kv.Lease != int64(lease.ID) {
		t.Errorf("the page has saved %v, want 8080 with lease %d", kv, lease.ID)
	}

	p.press("Edit")
	p.fill("value", "9090")
	put(t, store, "edit/port", "443")
	p.sees("Somebody has changed the key meanwhile")
	p.press("Review the change")
	p.press("Save")
	p.sees("Nothing was written")
	if got := contents(t, store, "edit/"); got["edit/port"] != "443" {
		t.Errorf("the page has overwritten another change with %q", got["edit/port"])
	}

	p.press("New key…")
	p.fill("key", "edit/new")
	p.press("Continue")
	p.confirm("Discard")
	p.fill("value", `{"a":1}`)
	p.press("Review the change")
	p.press("Save")
	p.await(`document.querySelector("pre.value")?.innerText === "{\n  \"a\": 1\n}"`)
	p.await(`document.querySelector(".keys")?.innerText.includes("new")`)
	p.press("Delete…")
	p.press("Delete")
	p.sees("There is no such key now.")
	p.await(`document.querySelector(".keys")?.innerText.includes("new") === false`)
	if got := contents(t, store, "edit/"); !maps.Equal(got, map[string]string{"edit/port": "443"}) {
		t.Errorf("after the deletion, the keys are %q", got)
	}
}

func testHistory(t *testing.T, member string, store *clientv3.Client) {
	put(t, store, "time/changed", "old")
	then := put(t, store, "time/deleted", "gone")
	old := contents(t, store, "time/")
	put(t, store, "time/changed", "new")
	put(t, store, "time/created", "more")
	if _, err := store.Delete(harness.Context(t), "time/deleted"); err != nil {
		t.Fatal(err)
	}

	p := open(t, member, "#/keys/time/")
	p.sees("created")
	eval[any](p, `{ const slider = document.querySelector("[type=range]"); slider.value = $1; slider.dispatchEvent(new Event("input")) }`, then)
	p.sees("deleted")
	p.press("deleted")
	p.await(`document.querySelector("pre.value")?.innerText === "gone"`)
	p.await(`document.querySelector(".history .moment")?.innerText.includes(new Date().toLocaleDateString("sv"))`)
	p.await(`[...document.querySelectorAll(".changes tr")].map((row) => row.lastChild.innerText).join() === "deleted,created"`)
	p.press("Changes")
	p.await(`[...document.querySelectorAll(".keys tbody tr")].map((row) => row.innerText.split(/\s+/).slice(0, 2).join(" ")).join() ===
		"changed changed,created created,deleted deleted"`)

	changes, err := coordv1.NewHistoryClient(store.ActiveConnection()).Changes(harness.Context(t), &coordv1.ChangesRequest{Key: []byte("time/deleted")})
	testenv.Must(t, err)
	written := changes.GetChanges()[1].GetTimeMillis()
	p.await(`Date.parse(document.querySelector(".history .moment").innerText.split(", ").at(-1)) === $1`, written)

	p.press("Restore all…")
	p.sees("1 new, 1 overwritten, 1 deleted, 0 the same.")
	eval[any](p, `[...document.querySelectorAll("summary")].find((e) => e.innerText.endsWith("time/changed")).click()`)
	p.await(`document.querySelector("details .diff")?.innerText === "- new\n+ old"`)
	p.photograph("restore")
	put(t, store, "time/changed", "newer") // after the page has read the difference
	p.press("Restore")
	p.sees("Restored 2 keys.")
	p.sees("time/changed: somebody has changed it meanwhile")
	p.confirm("Close")
	if got := contents(t, store, "time/"); !maps.Equal(got, map[string]string{"time/changed": "newer", "time/deleted": "gone"}) {
		t.Errorf("a restore beside another client has left %q", got)
	}

	// More keys than the page lists, and some that are no settings.
	for first := 0; first < 1100; first += 100 {
		putMany(t, store, "time/many/", first, 100)
	}
	lease, err := store.Grant(harness.Context(t), 3600)
	testenv.Must(t, err)
	put(t, store, "time/leased", "mine", clientv3.WithLease(lease.ID))
	put(t, store, "time/coordd/barriers/b/closed", "{}")
	old["time/leased"], old["time/coordd/barriers/b/closed"] = "mine", "{}"
	p.visit(fmt.Sprintf("#/keys/time/?revision=%d&view=changes", then))
	p.sees("More than 1000 keys differ")
	p.press("Restore all…")
	p.sees("This takes 9 steps")
	p.sees("time/coordd/barriers/b/closed: it belongs to locks or reboots\ntime/leased: it has or had a lease")
	p.confirm("Restore")
	p.sees("Restored 1,101 keys.")
	if got := contents(t, store, "time/"); !maps.Equal(got, old) {
		t.Errorf("the restored keys are %q, want %q", got, old)
	}
}

// TestSliderFollowsCompaction compacts the history while the page is open. No control may lead to a revision that is gone.
func TestSliderFollowsCompaction(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	erased := put(t, store, "a", "erased")
	put(t, store, "a", "kept")
	first := put(t, store, "b", "")
	put(t, store, "b", "")

	p := open(t, c.Members[0].ClientURL, "#/keys/?key=a")
	p.sees("written 2 times")
	_, err := store.Compact(harness.Context(t), first, clientv3.WithCompactPhysical())
	testenv.Must(t, err)
	p.await(`document.querySelector("[type=range]").min === $1`, fmt.Sprint(first))

	p.press("Earlier change")
	p.sees(fmt.Sprintf("the history before revision %d has been compacted", first))
	p.await(`document.querySelectorAll(".changes a").length === 1 && document.querySelector(".changes a").hash.endsWith($1)`, fmt.Sprint("revision=", first))

	p.visit(fmt.Sprintf("#/keys/?key=a&revision=%d", erased))
	p.sees("This part of the history has been compacted.")
	p.press("Later change")
	p.await(`document.querySelector("pre.value")?.innerText === "kept"`)
}

// TestValuesBesideFolders checks that values get the room of the hidden columns: on a phone, and beside an open key.
func TestValuesBesideFolders(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	put(t, store, "app/db/host", "db1")
	put(t, store, "app/url", "https://example.com/shop")

	for screen, v := range map[string]view{"#/keys/app/": narrowView, "#/keys/app/?key=app/url": lightView} {
		p := open(t, c.Members[0].ClientURL, screen)
		p.look(v)
		p.await(`document.querySelector(".preview bdi") && document.querySelector(".keys meter")`)
		if share := eval[float64](p, `document.querySelector(".preview").offsetWidth / document.querySelector(".keys").offsetWidth`); share < 0.6 {
			t.Errorf("%s, %s: values have %.0f %% of the list's width, want 60 %% or more", screen, v.name, 100*share)
		}
		p.photograph("folders-" + v.name)
	}
}

// testRestore writes an old state of one key back, but not over a change that the user has not seen.
func testRestore(t *testing.T, member string, store *clientv3.Client) {
	then := put(t, store, "undo/a", "good")
	if _, err := store.Delete(harness.Context(t), "undo/a"); err != nil {
		t.Fatal(err)
	}
	p := open(t, member, fmt.Sprintf("#/keys/undo/?key=undo/a&revision=%d", then))
	for _, between := range []string{"made again", "changed again"} {
		p.press("Restore…")
		p.sees("Restore 1 key?")
		put(t, store, "undo/a", between)
		p.sees("+ " + between) // behind the question
		p.press("Restore")
		p.sees("Nothing was written")
		p.sees("undo/a: somebody has changed it meanwhile")
		p.confirm("Close")
	}
	p.press("Restore…")
	p.confirm("Restore")
	if got := contents(t, store, "undo/")["undo/a"]; got != "good" {
		t.Errorf("the restored value is %q", got)
	}
	put(t, store, "undo/b", "by another client")
	p.sees("by another client") // the list follows the store
}

func testJSON(t *testing.T, member string, store *clientv3.Client) {
	put(t, store, "json/a", `{"id":12345678901234567890,"on":[true]}`)
	p := open(t, member, "#/keys/json/?key=json/a")
	p.press("Edit")
	const text = "{\n  \"id\": 12345678901234567890,\n  \"on\": [\n    %s\n  ]\n}"
	p.await(`document.querySelector("textarea")?.value === $1`, fmt.Sprintf(text, "true"))
	p.await(`getComputedStyle(document.querySelector("textarea")).fontFamily.endsWith("monospace")`)
	p.fill("value", fmt.Sprintf(text, "flase"))
	p.sees("This is not JSON: see line 4.")
	p.press("Go to it")
	if got := eval[string](p, `(({value, selectionStart: from, selectionEnd: to}) => value.slice(from, to))(document.activeElement)`); got != "    flase" {
		t.Errorf("the editor has selected %q", got)
	}
	p.fill("value", fmt.Sprintf(text, `"a b"`))
	p.press("Review the change")
	p.press("Save")
	p.sees("Saved.")
	if got, want := contents(t, store, "json/")["json/a"], `{"id":12345678901234567890,"on":["a b"]}`; got != want {
		t.Errorf("the page has saved %s, want %s", got, want)
	}

	// Each character, put at each place of a document: where this browser names a line, the page names the same.
	// At the end of a text, the page names the last line that is not empty.
	wrong := eval[[]string](p, `import("./value.js").then(({wrongLine}) => [...$1].flatMap((_, at) => [...$2].flatMap((c) => [0, 1].flatMap((cut) => {
		const text = $1.slice(0, at) + c + $1.slice(at + cut);
		try {
			JSON.parse(text);
			return wrongLine(text) === 0 ? [] : text;
		} catch ({message}) {
			const line = Number(message.match(/line (\d+)/)?.[1]);
			return (line ? wrongLine(text) === Math.min(line, text.trimEnd().split("\n").length) : wrongLine(text) > 0) ? [] : text;
		}
	}))))`, "{\n\"a\": [\n1.5,\n{},\n[]\n],\n\"b\\\"\": {\"c\":\nnull}\n}", "{}[],:\"\\\n x1-")
	if len(wrong) > 0 {
		t.Errorf("the page names the wrong line of %q", wrong)
	}
}

func testSearch(t *testing.T, member string, store *clientv3.Client) {
	for key, value := range map[string]string{
		"search/deep/er/Needle": "in the name", "search/value": "Straße, " + markup + " NEEDLE", "search/binary": "\xffneedle", "search/hay": "hay", "searching": "needle",
	} {
		put(t, store, key, value)
	}
	p := open(t, member, "#/keys/search/")
	p.submit("find", "needle")
	p.sees("Searched 4 of 4 keys")
	p.await(`[...document.querySelectorAll(".keys tbody tr")].map((row) => row.firstChild.innerText + " " + row.querySelector("mark").innerText).join() ===
		"binary needle,deep/er/Needle ,value NEEDLE"`)
	p.press("value")
	p.sees("written 1 time")
	p.sees("Found 3.")

	// Hits follow the store: one is deleted here, one is overwritten by another client, and one still matches.
	p.press("binary")
	p.await(`document.querySelector(".panel h2")?.innerText === "search/binary"`)
	p.press("Delete…")
	p.confirm("Delete")
	p.sees("Found 2. Later writes may have added more.")
	put(t, store, "search/deep/er/Needle", "a new needle")
	put(t, store, "search/value", "Straße")
	p.await(`[...document.querySelectorAll(".keys tbody tr")].map((row) => row.innerText.replace(/\s+/, " ")).join() === "deep/er/Needle a new needle"`)

	p.submit("find", "straße")
	p.sees("Found 1.")
	p.submit("find", "nowhere")
	p.sees("No name and no value here contains this.")

	p.visit("#/keys/place/?find=V")
	p.sees("Stopped after 200 of 250 keys")
	p.press("Continue")
	p.sees("Searched 250 of 250 keys")
	p.sees("Found 250.")
}

// testFiles exports a folder, and imports it after changes.
func testFiles(t *testing.T, member string, store *clientv3.Client) {
	for key, value := range map[string]string{
		"files/\xff\x00": "\xfe\x00", "files/empty": "", "files/ü": "\ufeff\ufffd\"\\\r\n", "files/large": strings.Repeat("v", 1<<20),
	} {
		put(t, store, key, value)
	}
	putMany(t, store, "files/many/", 0, 100)
	putMany(t, store, "files/many/", 100, 100)
	want := contents(t, store, "files/")
	lease, err := store.Grant(harness.Context(t), 3600)
	if err != nil {
		t.Fatal(err)
	}
	put(t, store, "files/leased", "mine", clientv3.WithLease(lease.ID))

	p := open(t, member, "#/keys/files/")
	p.press("Export…")
	exported, err := os.ReadFile(p.download("Export"))
	if err != nil || !json.Valid(exported) || !bytes.Contains(exported, []byte(`{"key":"files/many/0000007","value":"v"}`)) {
		t.Fatalf("the exported file is %.300q, %v", exported, err)
	}
	if _, err := store.Delete(harness.Context(t), "files/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	compare := func(file string) { p.chooseFile([]byte(file)) }
	for file, problem := range map[string]string{
		"{\n\"keys\": [,]}": "see its line 2", "null": `no list "keys"`, `{"keys": [null]}`: "Entry 1",
		`{"keys": [{"key": "files/a", "value": ""}, {"key": "files/b", "value": 1}]}`:       "Entry 2",
		`{"keys": [{"key": "files/a", "value_base64": "?"}]}`:                               "Entry 1",
		`{"keys": [{"key": "files/a", "value": ""}, {"key": "files/a", "value": "again"}]}`: "files/a twice",
	} {
		compare(file)
		p.sees(problem)
		p.confirm("Cancel")
	}

	put(t, store, "files/empty", "filled")
	put(t, store, "files/many/0000007", "v")
	compare(string(exported))
	p.sees("202 new, 1 overwritten, 0 deleted, 1 the same.")
	p.sees("files/leased: it has or had a lease")
	put(t, store, "files/empty", "unseen")
	p.press("Import")
	p.sees("Imported 202 keys.")
	p.sees("files/empty: somebody has changed it meanwhile")
	p.confirm("Close")
	if got := contents(t, store, "files/"); len(got) != len(want) || got["files/empty"] != "unseen" {
		t.Errorf("an import beside another client has left %d keys, and %q in files/empty", len(got), got["files/empty"])
	}
	compare(`{"keys": [{"key": "/coordd/epoch", "value": "1"}, {"key": "locksmith/slots/holders/default/a", "value": "{}"}]}`)
	p.sees("Nothing to import")
	p.sees("Skipped: 2 keys.")
	p.confirm("Close")
	compare(string(exported))
	p.confirm("Import")
	if got := contents(t, store, "files/"); !maps.Equal(got, want) {
		t.Errorf("the imported keys are %.20q, want %.20q", got, want)
	}
}

// testSpace uses the keys of testSizes.
func testSpace(t *testing.T, member string, store *clientv3.Client) {
	put(t, store, "sizes/a/b", strings.Repeat("v", 50<<10))
	p := open(t, member, "#/space/sizes/")
	p.await(`[...document.querySelectorAll(".sizes tbody tr")].map((row) => row.firstChild.innerText + row.querySelector("meter").ariaLabel).join() ===
		"large/85 %,a/14 %,small/0 %"`)
	p.sees("A compaction would free 200 KiB more.")
	p.press("Set a limit…")
	p.fill("keys", "3")
	p.fill("bytes", "a lot")
	p.press("Set the limit")
	p.sees(`Largest size: "a lot"`)
	p.fill("bytes", "1.5 MiB")
	p.confirm("Set the limit")
	p.sees("3 of 3")
	p.sees("150 KiB of 1.5 MiB")
	if _, err := store.Put(harness.Context(t), "sizes/more", ""); err == nil {
		t.Error("the store has accepted a key beyond the limit")
	}
	p.press("Change…")
	p.fill("keys", "0")
	p.confirm("Set the limit")
	put(t, store, "sizes/more", "")
	p.sees("Keys without a folder")
	p.sees("of 1.5 MiB")
}

// TestKeysSayWhatIsUnknownOrLost checks the previews after large values, and the questions about keys that cannot be brought back.
func TestKeysSayWhatIsUnknownOrLost(t *testing.T) {
	c, ctx := start(t, 1), harness.Context(t)
	store := connect(t, c)
	large := strings.Repeat("v", 1_400_000)
	for _, key := range []string{"one/!a", "three/!a", "three/!b", "three/!c"} {
		put(t, store, key, large)
	}
	putMany(t, store, "one/", 0, 10)
	putMany(t, store, "three/", 0, 10)
	put(t, store, "one/z", "")

	const previews = `[...document.querySelectorAll(".preview")]`
	p := open(t, c.Members[0].ClientURL, "#/keys/one/")
	p.await(previews + `.slice(-2).map((e) => e.innerText).join() === "v,empty"`)
	p.visit("#/keys/three/")
	p.await(previews + `.at(-1)?.innerText === "not loaded: open the key"`)

	lease, err := store.Grant(ctx, 600)
	testenv.Must(t, err)
	contender := fmt.Sprintf("leased/%x", lease.ID)
	put(t, store, "leased/web", "up", clientv3.WithLease(lease.ID))
	put(t, store, contender, "", clientv3.WithLease(lease.ID))
	for key, warning := range map[string]string{"leased/web": "It has a lease, so Restore does not bring it back.", contender: "a lock can get a second holder"} {
		p.visit("#/keys/leased/?key=" + key)
		p.press("Delete…")
		p.seesInDialog(key, warning)
		p.confirm("Cancel")
	}

	p.press("Export…")
	p.seesInDialog("Import skips keys that have a lease")
	p.download("Export")
	p.sees("Exported 2 keys. Import will skip 2 keys with a lease.")

	// A pause leaves a gap, also before the first change.
	p.visit("#/live/quiet/")
	p.sees("Waiting for changes")
	p.press("Pause")
	p.press("Resume")
	p.sees("Changes before this line may be missing")
}

// TestMillionKeys checks that the first screen needs as many requests for a million keys as for a few.
func TestMillionKeys(t *testing.T) {
	const keys, batch = 1_000_000, 10_000
	c := start(t, 1, "--max-txn-ops", fmt.Sprint(batch))
	store := connect(t, c)
	for first := 0; first < keys; first += batch {
		putMany(t, store, "many/", first, batch)
	}
	putMany(t, store, "few/", 0, 200)
	cost := map[string]int{}
	for _, prefix := range []string{"few/", "many/"} {
		p := open(t, c.Members[0].ClientURL, "#/live/")
		p.awaitCurrent()
		// The page counts for itself, because it reads the list again after each change of the store, such as a login.
		eval[any](p, `{
			let requests = 0;
			const send = fetch;
			window.fetch = (url, options) => (requests += url.pathname.startsWith("/v3/kv/"), send(url, options));
			new MutationObserver(() => window.cost ||= document.querySelectorAll(".preview bdi").length === 100 && requests)
				.observe(document, {subtree: true, childList: true});
		}`)
		p.visit("#/keys/" + prefix)
		p.await(`document.querySelectorAll(".keys tbody tr").length === 100 && document.querySelectorAll(".preview bdi").length === 100`)
		cost[prefix] = eval[int](p, `window.cost`)
		p.press("Show more")
		p.await(`document.querySelectorAll(".keys tbody tr").length === 200`)
		t.Logf("%s: milliseconds for the keys of the first screen: %d", prefix, eval[int](p,
			`Math.round(performance.getEntriesByType("resource").find((e) => e.name.endsWith("/v3/kv/range")).duration)`))
	}
	if cost["many/"] != cost["few/"] || cost["few/"] == 0 {
		t.Errorf("the first screens needed the numbers of requests %v, want the same for both", cost)
	}
	p := open(t, c.Members[0].ClientURL, "#/keys/")
	p.sees("1,000,000 keys")

	// The page stops the search as soon as it has shown progress, however slow this test is.
	p.submit("find", "nowhere")
	p.await(`document.querySelector("progress")?.value > 0 && ![...document.querySelectorAll("button")].find((e) => e.innerText === "Stop").click()`)
	p.sees("Stopped after")
	p.awaitStreams("/coord.v1/members/observe")
}

// putMany writes n keys with numbers as names.
func putMany(t *testing.T, store *clientv3.Client, prefix string, first, n int) {
	t.Helper()
	puts := make([]clientv3.Op, n)
	for i := range puts {
		puts[i] = clientv3.OpPut(fmt.Sprintf("%s%07d", prefix, first+i), "v")
	}
	if _, err := store.Txn(harness.Context(t)).Then(puts...).Commit(); err != nil {
		t.Fatal(err)
	}
}

func put(t *testing.T, store *clientv3.Client, key, value string, options ...clientv3.OpOption) (revision int64) {
	t.Helper()
	answer, err := store.Put(harness.Context(t), key, value, options...)
	if err != nil {
		t.Fatal(err)
	}
	return answer.Header.Revision
}

// contents returns the keys that begin with a prefix, and their values.
func contents(t *testing.T, store *clientv3.Client, prefix string) map[string]string {
	t.Helper()
	answer, err := store.Get(harness.Context(t), prefix, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{}
	for _, kv := range answer.Kvs {
		found[string(kv.Key)] = string(kv.Value)
	}
	return found
}
