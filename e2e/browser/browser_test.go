// Package browser tests the web console in a real browser, against real members.
package browser

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	cdp "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	browser   context.Context // all tests share it; each has its own tabs
	noBrowser error           // why there is none
)

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	var end context.CancelFunc
	browser, end = chromedp.NewContext(context.Background(), chromedp.WithAllocatorOptions(chromedp.NoSandbox, chromedp.IgnoreCertErrors))
	defer end()
	noBrowser = chromedp.Do(browser)
	dir, err := os.MkdirTemp("", "browser-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	if err := cluster.SetUpClients(dir); err != nil {
		panic(err)
	}
	return m.Run()
}

// start runs members until the test ends.
func start(t *testing.T, size int, flags ...string) *cluster.Cluster {
	t.Helper()
	return startSpec(t, cluster.Spec{Size: size, Flags: flags})
}

func startSpec(t *testing.T, spec cluster.Spec) *cluster.Cluster {
	t.Helper()
	if noBrowser != nil {
		testenv.Skip(t, "no browser: %v; install it: apt-get install chromium", noBrowser)
	}
	spec.Program, spec.Dir = testenv.Program(t, "coordd"), t.TempDir()
	if spec.SecretFile == "" {
		spec.Flags = append([]string{"--client-cert-auth=false", "--trusted-ca-file", ""}, spec.Flags...) // the browser has no certificate
	}
	c, err := cluster.Start(harness.Context(t), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	return c
}

func connect(t *testing.T, c *cluster.Cluster) *clientv3.Client {
	t.Helper()
	config := cluster.Config(c.Endpoints()...)
	config.DialTimeout = harness.Timeout
	client, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// page is a tab that shows the console of a member.
type page struct {
	*testing.T
	ctx    context.Context
	member string // its URL

	changed  chan struct{} // signals changes of the fields below; capacity 1
	mu       sync.Mutex
	under    map[network.RequestID]string // paths of the requests in progress
	requests []string                     // URLs of all requests
	thrown   []string                     // errors of the page's scripts
}

// request makes an HTTP request as the cluster's user. The caller must close the body of the response.
func request(ctx context.Context, t *testing.T, member, path, body string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, member+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	token, err := cluster.Login(ctx, member)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", token)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// open shows a screen in a new tab, in which the cluster's user is signed in.
func open(t *testing.T, member, screen string) *page {
	t.Helper()
	p := openTab(t, member, screen)
	p.signInAgain()
	return p
}

// signInAgain signs the cluster's user in, if it has one.
func (p *page) signInAgain() {
	p.Helper()
	if user := cluster.Config(); strings.HasPrefix(p.member, "https://") {
		p.signIn(user.Username, user.Password)
	}
}

func (p *page) signIn(name, password string) {
	p.Helper()
	p.fill("password", password)
	p.fill("name", name)
	p.press("Sign in")
}

// openTab shows a screen in a new tab.
func openTab(t *testing.T, member, screen string) *page {
	t.Helper()
	ctx, cancel := chromedp.NewContext(browser)
	p := &page{T: t, ctx: ctx, member: member, changed: make(chan struct{}, 1), under: map[network.RequestID]string{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the page shows:\n%s", p.text("body"))
		}
		cancel()
		for _, text := range p.thrown {
			t.Errorf("a script of the page has thrown an error: %s", text)
		}
		for _, url := range p.requests {
			if !strings.HasPrefix(url, member+"/") && !strings.HasPrefix(url, "blob:"+member+"/") && !strings.HasPrefix(url, "data:") { // the icon of a date field
				t.Errorf("the page sent a request to another server: %.200s", url)
			}
		}
	})
	if err := chromedp.Listen(ctx, p.listen); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(ctx, network.Enable, network.EnableParams{}); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Call(ctx, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true}); err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Navigate(member + "/console/" + screen))
	if losesAnswers {
		eval[any](p, loseAnswers)
	}
	return p
}

func (p *page) listen(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch event := event.(type) {
	case *network.EventRequestWillBeSent:
		p.requests = append(p.requests, event.Request.URL)
		p.under[event.RequestID] = strings.TrimPrefix(event.Request.URL, p.member)
	case *network.EventLoadingFinished:
		delete(p.under, event.RequestID)
	case *network.EventLoadingFailed:
		delete(p.under, event.RequestID)
	case *runtime.EventExceptionThrown:
		p.thrown = append(p.thrown, fmt.Sprintf("%s %v", event.ExceptionDetails.Text, event.ExceptionDetails.Exception))
	}
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

func (p *page) do(actions ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, harness.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.Fatal(err)
	}
}

// eval runs JavaScript and returns its value. It waits for a promise.
func eval[T any](p *page, script string, arguments ...any) T {
	p.Helper()
	for i, a := range arguments {
		text, err := json.Marshal(a)
		if err != nil {
			p.Fatal(err)
		}
		script = strings.ReplaceAll(script, fmt.Sprintf("$%d", i+1), string(text))
	}
	ctx, cancel := context.WithTimeout(p.ctx, harness.Timeout)
	defer cancel()
	value, err := chromedp.Run(ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	if err != nil && !errors.Is(err, chromedp.ErrJSUndefined) {
		p.Fatalf("%s: %v", script, err)
	}
	return value
}

// await waits until a JavaScript condition holds. It checks the condition after each change of the page.
func (p *page) await(condition string, arguments ...any) {
	p.Helper()
	eval[bool](p, `new Promise((done) => {
		const look = () => {
			if (!(`+condition+`)) return;
			observer.disconnect();
			done(true);
		};
		const observer = new MutationObserver(look);
		observer.observe(document, {subtree: true, childList: true, characterData: true, attributes: true});
		look();
	})`, arguments...)
}

// sees waits until a text is on the page.
func (p *page) sees(text string) {
	p.Helper()
	p.await(`document.body.innerText.includes($1)`, text)
}

// press waits for a button or link with this text or label, the last one on the page, and clicks on it.
func (p *page) press(text string) {
	p.Helper()
	const find = `[...document.querySelectorAll("button, a")].filter((e) => !e.disabled && (e.innerText === $1 || e.getAttribute("aria-label") === $1)).at(-1)`
	p.await(find, text)
	eval[any](p, find+`.click()`, text)
}

// fill types into the input with this name, the last one on the page.
func (p *page) fill(name, text string) {
	p.Helper()
	p.await(`document.querySelector("[name=" + $1 + "]")`, name)
	eval[any](p, `{
		const input = [...document.querySelectorAll("[name=" + $1 + "]")].at(-1);
		input.value = $2;
		input.dispatchEvent(new Event("input"));
	}`, name, text)
}

// submit types into an input and presses Enter.
func (p *page) submit(name, text string) {
	p.Helper()
	p.await(`document.querySelector("[name=" + $1 + "]")`, name)
	eval[any](p, `{
		const input = document.querySelector("[name=" + $1 + "]");
		input.value = $2;
		input.form.requestSubmit();
	}`, name, text)
}

// pressIn clicks on a button in the row of a table that has this name, at a moment at which the page shows all texts.
func (p *page) pressIn(row, button string, texts ...string) {
	p.Helper()
	p.await(`($3 ?? []).every((text) => document.body.innerText.includes(text)) && [...document.querySelectorAll("tr button")]
		.some((e) => e.innerText === $2 && e.closest("tr").querySelector("bdi").innerText === $1 && !e.click())`, row, button, texts)
}

// confirm presses the button of a question, and waits until the question has closed.
func (p *page) confirm(action string) {
	p.Helper()
	p.press(action)
	p.await(`![...document.querySelectorAll("dialog button")].some((e) => e.innerText === $1)`, action)
}

// download presses a button, and returns the path of the file that the browser saves then.
func (p *page) download(action string) string {
	p.Helper()
	events := true
	if _, err := chromedp.CallBrowser(p.ctx, cdp.SetDownloadBehavior, cdp.SetDownloadBehaviorParams{
		Behavior: cdp.SetDownloadBehaviorBehaviorAllow, DownloadPath: p.TempDir(), EventsEnabled: &events,
	}); err != nil {
		p.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(p.ctx, harness.Timeout)
	defer cancel()
	progress := chromedp.BrowserEvents(ctx, cdp.DownloadProgress)
	p.press(action)
	for event, err := range progress {
		if err != nil {
			p.Fatalf("the browser did not save the file: %v", err)
		}
		if event.State == cdp.DownloadProgressStateCompleted {
			return event.FilePath
		}
	}
	p.Fatal("the browser did not save the file")
	return ""
}

// visit goes to another screen in the same tab.
func (p *page) visit(screen string) {
	p.Helper()
	eval[bool](p, `new Promise((done) => {
		addEventListener("hashchange", () => done(true), {once: true});
		location.hash = $1;
	})`, screen)
}

// awaitLoaded waits until the screen has loaded its data.
func (p *page) awaitLoaded() {
	p.Helper()
	p.await(`document.querySelector("main h1") && !document.querySelector("main").innerText.includes("Loading…")`)
}

func (p *page) text(selector string) string {
	return eval[string](p, `document.querySelector($1)?.innerText ?? ""`, selector)
}

// awaitStreams waits until exactly these paths have requests in progress.
func (p *page) awaitStreams(want ...string) {
	p.Helper()
	late := time.After(harness.Timeout)
	for {
		p.mu.Lock()
		under := slices.Sorted(maps.Values(p.under))
		p.mu.Unlock()
		if slices.Equal(under, want) {
			return
		}
		select {
		case <-p.changed:
		case <-late:
			p.Fatalf("the requests in progress are %q, want %q", under, want)
		}
	}
}
