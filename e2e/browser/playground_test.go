package browser

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/coordd/coordd/e2e/testenv"
)

// openPlayground runs 'coordctl play' until the test ends, and shows its page.
func openPlayground(t *testing.T, members string) *page {
	t.Helper()
	command := exec.Command(testenv.Program(t, "coordctl"), "play", "--no-browser", "--members", members)
	output, err := command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := command.Start(); err != nil {
		t.Fatalf("%v: run 'make build' first", err)
	}
	t.Cleanup(func() {
		command.Process.Signal(os.Interrupt) // fails only if it has ended, which Wait reports
		if err := command.Wait(); err != nil {
			t.Errorf("the playground ended with %v", err)
		}
	})
	lines := bufio.NewScanner(output)
	if !lines.Scan() {
		t.Fatalf("the playground prints no address: %v", lines.Err())
	}
	url := strings.TrimSuffix(lines.Text(), "/")
	p := openTab(t, url, "") // the tab; the playground has no console at this address
	p.do(chromedp.Navigate(url + "/"))
	return p
}

// TestPlaygroundLeader kills the leader. The page must show a new leader and further writes, and replay the election. The
// timeline must lead back to the time before.
func TestPlaygroundLeader(t *testing.T) {
	const leader = `document.querySelector(".node.leader .name")?.textContent`
	const acknowledged = `Number(document.getElementById("acknowledged").textContent.replaceAll(",", ""))`
	t.Parallel()
	p := openPlayground(t, "3")
	p.await(leader + ` && ` + acknowledged + ` > 0`)
	checkConsoleLink(p)
	p.press("Kill the leader")
	p.await(`document.querySelector(".node.stopped")`)
	killed := eval[string](p, `document.querySelector(".node.stopped .name").textContent`)
	p.sees("You killed " + killed)
	p.await(`(`+leader+` ?? $1) !== $1`, killed)
	before := eval[int](p, acknowledged)
	p.await(acknowledged+` > $1`, before+20)
	p.sees("1 of 3 members is missing")
	p.await(`document.querySelector("#state.warn") && /^[\d,]+ behind$/.test(document.querySelector(".node.stopped .index").textContent)`)
	checkConsoleLink(p)
	replayElection(p, killed)

	const goTo = `{
		const time = document.getElementById("time");
		time.value = $1;
		time.dispatchEvent(new Event("input"));
	}`
	eval[any](p, goTo, 0)
	p.await(acknowledged + ` === 0`)
	p.press("Back to now")
	p.await(acknowledged+` > $1`, before)
	p.inspect("playground")
}

// checkConsoleLink follows the link in the details of the selected member.
func checkConsoleLink(p *page) {
	p.Helper()
	console := eval[string](p, `document.querySelector("#member a").href`)
	answer, err := http.Get(console)
	if err != nil {
		p.Fatal(err)
	}
	answer.Body.Close()
	if answer.StatusCode != http.StatusOK || !strings.HasSuffix(console, "/console/") {
		p.Errorf("the member's console at %s has status %s", console, answer.Status)
	}
}

// replayElection goes through the election after a kill. The ring must show a request, a vote and the winner, in this order.
func replayElection(p *page, killed string) {
	p.Helper()
	const offered = `document.getElementById("replay-open")`
	p.await(`!`+offered+`.hidden && !`+offered+`.innerText.endsWith($1)`, killed)
	label := eval[string](p, offered+`.innerText`)
	winner := label[strings.LastIndexByte(label, ' ')+1:]
	// One script, so that the replay cannot go on by itself in between.
	steps := eval[string](p, `{
		const texts = (selector) => [...document.querySelectorAll(selector)].map((e) => e.textContent).join();
		const next = document.getElementById("replay-next");
		`+offered+`.click();
		const steps = [];
		for (;; next.click()) {
			steps.push(texts(".letter:first-child") + "; candidates " + texts(".node.candidate .name") + "; leader " + texts(".node.leader .name") + "; down " + texts(".node.stopped .name"));
			if (next.disabled) break;
		}
		steps.join("\n");
	}`)
	want := fmt.Sprintf(`(?ms)^vote for me; candidates [^;]*%[1]s.*^yes; .*^I lead; [^;]*; leader %[1]s; down %[2]s$`, winner, killed)
	if !regexp.MustCompile(want).MatchString(steps) {
		p.Errorf("the replay of the election of %s shows:\n%s", winner, steps)
	}
	p.inspect("playground-replay")
	p.press("Close")
	p.await(`!document.querySelector(".letter") && !document.querySelector(".live[inert]")`)
}

// TestPlaygroundSpare adds a spare machine and destroys the leader. The page must show the next leader's plan. The tests of
// package play wait for its end.
func TestPlaygroundSpare(t *testing.T) {
	t.Parallel()
	p := openPlayground(t, "3")
	for added := false; !added; { // on a busy machine, a member may answer too late
		p.await(`document.querySelectorAll(".node.follower").length === 2 && document.getElementById("problem").hidden`)
		p.press("Add a spare machine")
		p.await(`document.querySelector(".node.spare") || !document.getElementById("problem").hidden`)
		added = eval[bool](p, `document.getElementById("problem").hidden`)
	}
	p.await(`document.querySelector(".node.observer")`)
	p.sees("The cluster keeps 3 voters")
	p.press("Destroy the leader permanently")
	p.await(`document.querySelector(".node.wiped") && /may return|is lost|learner|is missing/.test(document.getElementById("plan").innerText)`)
}

// TestPlaygroundFencing pauses a worker for longer than its lease. The ledger must refuse it. Without tokens, the page
// must show the damage. On a telephone, the verdict must be on the screen together with the button.
func TestPlaygroundFencing(t *testing.T) {
	t.Parallel()
	p := openPlayground(t, "1")
	p.do(chromedp.EmulateViewport(360, 640))
	p.await(`document.querySelector(".node.leader")`)
	if text := p.text("#cluster") + p.text("#story"); strings.Contains(text, "other") || strings.Contains(text, "majority") {
		t.Errorf("with one member, the page says:\n%s", text)
	}
	p.press("Start the workers")
	p.press("Pause the next lock holder")
	p.await(`document.querySelector("#ledger tr.refused") && document.querySelector("#ledger .verdict.good")`)
	p.sees("None is lost.")
	if !eval[bool](p, `{
		document.getElementById("pause-worker").scrollIntoView();
		const verdict = document.getElementById("ledger-verdict").getBoundingClientRect();
		verdict.height > 0 && verdict.top > 0 && verdict.bottom < document.querySelector("footer").getBoundingClientRect().top && document.documentElement.scrollWidth <= 360;
	}`) {
		t.Error("the button and its verdict do not fit on a small screen")
	}
	eval[any](p, `document.getElementById("tokens").click()`)
	p.await(`!document.querySelector("#ledger tr.refused")`)
	p.press("Pause the next lock holder")
	p.await(`document.querySelector("#ledger tr.damage")`)
	p.await(`/[1-9][0-9]* lost/.test(document.getElementById("ledger").innerText)`)
	p.inspect("playground-damage")

	// A new page shows the settings with which the scenes run.
	eval[any](p, `document.getElementById("fences").click()`)
	p.press("All want to reboot")
	p.sees("machines are up")
	p.do(chromedp.Navigate(p.member + "/?again"))
	p.sees("machines are up")
	if ticked := eval[string](p, `[...document.querySelectorAll("input:checked")].map(({id}) => id).join()`); ticked != "" {
		t.Errorf("after a reload, these boxes are ticked again: %s", ticked)
	}
}

// TestPlaygroundDoubleClick clicks twice on "Kill the leader". The second click must not kill the next leader.
func TestPlaygroundDoubleClick(t *testing.T) {
	t.Parallel()
	p := openPlayground(t, "3")
	p.await(`document.querySelectorAll(".node.follower").length === 2 && document.querySelector("#state.good")`)
	eval[any](p, `{
		const send = fetch;
		window.sent = 0;
		window.fetch = (...request) => (window.sent++, send(...request));
	}`)
	const click = `document.getElementById("kill-leader").dispatchEvent(new MouseEvent("click", {bubbles: true, detail: $1}))`

	eval[any](p, click+`, `+click, 1)
	p.await(`document.querySelector(".node.stopped") && document.querySelector(".node.leader")`)
	eval[any](p, click, 2) // the system may allow a double click more time than an election takes
	if sent := eval[int](p, `window.sent`); sent != 1 {
		t.Errorf("the page has sent %d actions, want 1", sent)
	}
}

// TestPlaygroundAfterQuietMinutes draws the events when the playground no longer has the moments of its start.
func TestPlaygroundAfterQuietMinutes(t *testing.T) {
	t.Parallel()
	p := openPlayground(t, "1")
	p.await(`document.querySelector(".node.leader")`)
	shown := eval[string](p, `import("./story.js").then(({drawEvents}) => {
		drawEvents([{number: 50, at: 10000, members: [{role: "leader"}, {role: "follower"}, {role: "follower"}]}]);
		return document.getElementById("events").textContent;
	})`)
	if !strings.Contains(shown, "Nothing has happened") {
		t.Errorf("after five minutes without an event, the page says %q", shown)
	}
}
