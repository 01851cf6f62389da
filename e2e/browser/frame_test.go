package browser

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestSkipToTheContent(t *testing.T) {
	p := open(t, start(t, 1).Members[0].ClientURL, "#/locks/")
	p.await(`document.getElementById("account").innerText.includes("Sign out") && !document.querySelector("dialog")`)

	eval[any](p, `document.querySelector(".skip").focus()`)
	p.do(chromedp.KeyEvent(kb.Enter))
	if got := eval[string](p, `location.hash + " " + document.activeElement.id`); got != "#/locks/ main" {
		t.Errorf("the address and the focus are %q, want Locks and its content", got)
	}
}

// TestDoubleClickAsksOnce uses Restore, which reads the store before it asks.
func TestDoubleClickAsksOnce(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	old, err := store.Put(harness.Context(t), "mode", "old")
	testenv.Must(t, err)
	put(t, store, "mode", "new")

	p := open(t, c.Members[0].ClientURL, fmt.Sprintf("#/keys/?key=mode&revision=%d", old.Header.Revision))
	const button = `[...document.querySelectorAll("button")].find((e) => e.innerText === $1)`
	p.await(button+` && !document.querySelector("dialog")`, "Restore…")

	// The handler of one click waits for the answer to its question. The other one must give up.
	eval[any](p, `Promise.race([1, 2].map(() => `+button+`.onclick()))`, "Restore…")
	if got := eval[int](p, `document.querySelectorAll("dialog").length`); got != 1 {
		t.Fatalf("%d questions are open, want 1", got)
	}

	// The second click may also land on a button of the question.
	for _, text := range []string{"Restore", "Cancel"} {
		eval[any](p, button+`.dispatchEvent(new MouseEvent("click", {bubbles: true, cancelable: true, detail: 2}))`, text)
		if !eval[bool](p, `Boolean(document.querySelector("dialog[open]:not(:has(button:disabled))"))`) {
			t.Fatalf("the second click has pressed %s", text)
		}
	}

	p.confirm("Restore")
	p.sees("Restored 1 key.")
}
