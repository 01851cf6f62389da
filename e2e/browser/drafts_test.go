package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const discardQuestion = "Discard what you have typed?"

// TestEditorKeepsText leaves the editor in each way, first keeping the text and then discarding it.
func TestEditorKeepsText(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	put(t, store, "app/mode", "old ")
	put(t, store, "app/other", "1")

	for way, leave := range map[string]func(*page){
		"another key":    func(p *page) { p.press("other") },
		"another screen": func(p *page) { p.press("Live") },
		"search":         func(p *page) { p.submit("find", "word") },
		"slider":         func(p *page) { p.press("Earlier change") },
		"shortcut":       func(p *page) { p.do(chromedp.KeyEvent(kb.Escape + "gv")) },
		"back":           func(p *page) { eval[any](p, `history.back()`) },
		"close":          func(p *page) { p.press("Close this key") },
		"cancel":         func(p *page) { p.press("Cancel") },
	} {
		t.Run(way, func(t *testing.T) {
			p := open(t, c.Members[0].ClientURL, "#/keys/app/")
			p.press("mode")
			p.press("Edit")
			if p.asksBeforeUnload() {
				t.Error("the browser asks before a reload, although nothing was typed")
			}
			p.do(chromedp.KeyEvent("go live"))
			if !p.asksBeforeUnload() {
				t.Error("the browser does not ask before a reload")
			}

			leave(p)
			p.sees("The new value of app/mode is not saved.")
			p.confirm("Keep editing")
			p.await(`location.hash === "#/keys/app/?key=app/mode" && document.querySelector("textarea").value === "old go live"`)

			leave(p)
			p.confirm("Discard")
			p.await(`!document.querySelector("textarea")`)
			if p.asksBeforeUnload() {
				t.Error("the browser asks before a reload, although the text was discarded")
			}
		})
	}

	t.Run("new key", func(t *testing.T) {
		p := open(t, c.Members[0].ClientURL, "#/keys/app/")
		p.press("New key…")
		p.do(chromedp.KeyEvent("new" + kb.Enter))
		p.await(`document.querySelector("textarea")`)
		p.do(chromedp.KeyEvent("go"))
		p.press("Review the change")
		p.do(chromedp.KeyEvent(kb.Escape))
		p.sees(discardQuestion)
		p.inspect("discard")
		p.confirm("Keep editing")

		p.press("Back")
		p.do(chromedp.KeyEvent(" live"))
		p.press("Review the change")
		p.press("Save")
		p.sees("written 1 time")
		if got := contents(t, store, "app/")["app/new"]; got != "go live" {
			t.Errorf("the page has saved %q", got)
		}
	})
}

func TestDialogKeepsText(t *testing.T) {
	c := start(t, 1)
	p := open(t, c.Members[0].ClientURL, "#/keys/app/")
	const dialogs = `document.querySelectorAll("dialog").length === $1`

	// The text that the dialog proposes is not the user's.
	p.press("New key…")
	p.do(chromedp.KeyEvent(kb.Escape))
	p.await(dialogs, 0)

	p.press("New key…")
	p.do(chromedp.KeyEvent("typed"), chromedp.MouseClickXY(2, 2))
	if !p.asksBeforeUnload() {
		t.Error("the browser does not ask before a reload")
	}
	for range 3 {
		p.do(chromedp.KeyEvent(kb.Escape))
		p.sees(discardQuestion)
		p.do(chromedp.KeyEvent(kb.Escape))
		p.await(dialogs, 1)
	}
	p.await(`document.querySelector("dialog[open] input").value === "app/typed"`)

	p.do(chromedp.KeyEvent(kb.Escape))
	p.press("Discard")
	p.await(dialogs, 0)
}

// TestFieldsKeepText checks that a field without the focus keeps its text while the screen follows the store.
func TestFieldsKeepText(t *testing.T) {
	c := start(t, 1)
	for screen, field := range map[string]string{"#/live/": "prefix", "#/keys/?find=a": "find", "#/keys/?revision=1&view=changes": "other"} {
		p := open(t, c.Members[0].ClientURL, screen)
		p.fill(field, "12")
		eval[any](p, `import("./state.js").then(({redraw}) => redraw())`)
		if got := eval[string](p, `document.querySelector("[name=" + $1 + "]").value`, field); got != "12" {
			t.Errorf("%s: the field %s has %q, want what was typed", screen, field, got)
		}
	}
}

// TestDraftBelongsToItsUser ends a session while the editor has text. Its author gets it back, and another user does not.
func TestDraftBelongsToItsUser(t *testing.T) {
	c := start(t, 1, "--bcrypt-cost", "4")
	store, ctx := connect(t, c), harness.Context(t)
	put(t, store, "mode", "old")
	_, err := store.UserAdd(ctx, "anna", "secret")
	testenv.Must(t, err)
	_, err = store.UserGrantRole(ctx, "anna", "root")
	testenv.Must(t, err)
	endSession := func() {
		_, err := store.UserChangePassword(ctx, "anna", "secret")
		testenv.Must(t, err)
	}

	p := openTab(t, c.Members[0].ClientURL, "#/keys/?key=mode")
	p.signIn("anna", "secret")
	p.press("Edit")
	p.fill("value", "typed by anna")
	endSession()
	p.sees("Your session has ended.")
	p.signInAgain()
	p.sees("Discard what anna has typed?")
	p.confirm("Keep it")
	p.sees("Sign in as anna to continue")
	p.signIn("anna", "secret")
	p.await(`!document.querySelector("dialog") && document.querySelector("textarea").value === "typed by anna"`)

	// A save that waits for the sign-in is not made in the name of the next user.
	p.press("Review the change")
	eval[any](p, `{
		const send = fetch;
		const released = new Promise((release) => window.release = release);
		window.fetch = (url, options) => url.pathname?.endsWith("/txn") ? released.then(() => send(url, options)) : send(url, options);
	}`)
	p.press("Save")
	endSession()
	eval[any](p, `release()`)
	p.sees("Your session has ended.")
	p.signInAgain()
	p.confirm("Discard")
	p.sees("This was not done, because another user has signed in.")
	p.await(`!document.body.innerText.includes("typed by anna")`)
	if got := contents(t, store, "mode")["mode"]; got != "old" {
		t.Errorf("the discarded text was saved: %q", got)
	}
}

// The tab forgets its login while authentication is disabled, but not whose text it has.
func TestDraftKeepsItsUserWhileAuthenticationIsDisabled(t *testing.T) {
	c := start(t, 1, "--bcrypt-cost", "4")
	store, ctx := connect(t, c), harness.Context(t)
	put(t, store, "password", "old")
	_, err := store.UserAdd(ctx, "bob", "secret")
	testenv.Must(t, err)

	p := open(t, c.Members[0].ClientURL, "#/keys/?key=password")
	p.press("Edit")
	p.fill("value", "typed by root")
	_, err = store.AuthDisable(ctx)
	testenv.Must(t, err)
	p.await(`!document.getElementById("account").innerText.includes("Sign out")`)
	_, err = connect(t, c).AuthEnable(ctx)
	testenv.Must(t, err)

	p.sees("Your session has ended.")
	p.fill("name", "bob")
	p.fill("password", "secret")
	p.press("Sign in")
	p.sees("Discard what root has typed?")
	p.press("Discard")
	p.sees("bob may not see")
	p.await(`!document.querySelector("textarea")`)
}

// asksBeforeUnload reports whether the page lets the browser ask before it reloads or closes the tab.
func (p *page) asksBeforeUnload() bool {
	p.Helper()
	return eval[bool](p, `!dispatchEvent(new Event("beforeunload", {cancelable: true}))`)
}
