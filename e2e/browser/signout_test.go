package browser

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// token returns the token of the user who is signed in.
func (p *page) token() string {
	p.Helper()
	p.sees("Sign out")
	return eval[string](p, `Object.values(sessionStorage).map((text) => JSON.parse(text).token).find(Boolean)`)
}

// statusWith returns the HTTP status that a member gives to a token.
func statusWith(t *testing.T, token, url string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(`{"key": "YQ=="}`))
	testenv.Must(t, err)
	r.Header.Set("Authorization", token)
	response, err := http.DefaultClient.Do(r)
	testenv.Must(t, err)
	defer response.Body.Close()
	return response.StatusCode
}

// awaitRead waits until a read with a token gets a status.
func awaitRead(t *testing.T, member, token string, want int) {
	t.Helper()
	harness.Await(t, member+" does not answer the token with "+http.StatusText(want), func() bool {
		return statusWith(t, token, member+"/v3/kv/range") == want
	})
}

// TestSessionOverTLS signs in, reads, writes, follows a change, and signs out, at a member that serves only TLS.
func TestSessionOverTLS(t *testing.T) {
	c := start(t, 1)
	store, member := connect(t, c), c.Members[0].ClientURL
	put(t, store, "mode", "first value")

	p := open(t, member, "#/keys/?key=mode")
	p.sees("first value")
	if !eval[bool](p, `location.protocol === "https:"`) {
		t.Fatalf("the console at %s does not use TLS", member)
	}

	p.press("Edit")
	p.fill("value", "from the page")
	p.press("Review the change")
	p.press("Save")
	p.sees("Saved.")
	if got := contents(t, store, "mode")["mode"]; got != "from the page" {
		t.Errorf("the page has saved %q", got)
	}

	put(t, store, "mode", "from a program")
	p.sees("from a program")

	token := p.token()
	awaitRead(t, member, token, http.StatusOK)
	p.press("Sign out")
	p.sees("This cluster has users.")
	p.await(`!/Signing out|not complete|from a program/.test(document.body.innerText)`)
	awaitRead(t, member, token, http.StatusUnauthorized)
}

// TestSignOutAtAMemberThatIsCutOff repeats a sign-out, first without a majority and then with one.
func TestSignOutAtAMemberThatIsCutOff(t *testing.T) {
	t.Parallel()
	c := start(t, 3)
	member, others := c.Members[0].ClientURL, c.Members[1:]
	p := open(t, member, "#/keys/")
	token := p.token()
	for _, m := range others {
		awaitRead(t, m.ClientURL, token, http.StatusOK)
	}

	// A member without a leader passes nothing on, so the sign-out cannot be committed later by itself.
	for _, m := range others {
		m.Signal(syscall.SIGSTOP)
	}
	harness.Await(t, "the member still has a leader", func() bool {
		response, err := http.Get(member + "/metrics")
		testenv.Must(t, err)
		defer response.Body.Close()
		metrics, err := io.ReadAll(response.Body)
		testenv.Must(t, err)
		return strings.Contains(string(metrics), "\netcd_server_has_leader 0")
	})

	p.press("Sign out")
	p.await(`document.querySelector("dialog[open]")?.innerText.includes("The sign-out is not complete.")`)
	if !p.asksBeforeUnload() {
		t.Error("a reload would lose the unfinished sign-out without a question")
	}
	if got := statusWith(t, token, member+"/console/sign-out"); got != http.StatusServiceUnavailable {
		t.Fatalf("without a majority, the repeated sign-out gets status %d, want 503", got)
	}

	for _, m := range others {
		m.Signal(syscall.SIGCONT)
	}
	for _, m := range others {
		awaitRead(t, m.ClientURL, token, http.StatusOK)
	}
	awaitRead(t, member, token, http.StatusUnauthorized)

	// The warning outlasts the next sign-in.
	p.await(`document.getElementById("outage").innerText === ""`)
	p.signInAgain()
	p.await(`!document.querySelector("dialog")`)
	p.press("Repeat the sign-out")
	p.await(`!/Signing out|not complete/.test(document.body.innerText)`)
	for _, m := range c.Members {
		awaitRead(t, m.ClientURL, token, http.StatusUnauthorized)
	}
	awaitRead(t, member, p.token(), http.StatusOK)
	if p.asksBeforeUnload() {
		t.Error("the browser still asks before a reload")
	}

	if got := statusWith(t, token, member+"/console/sign-out"); got != http.StatusOK {
		t.Errorf("the repetition of a committed sign-out gets status %d, want 200", got)
	}
}

func TestSignOutSaysIfTheTokenStaysValid(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	testenv.Must(t, os.WriteFile(key, []byte("a key for signing tokens"), 0o600))
	member := start(t, 1, "--auth-token", "jwt,sign-method=HS256,priv-key="+key).Members[0].ClientURL

	p := open(t, member, "#/keys/")
	p.press("Sign out")
	p.await(`document.querySelector("dialog[open]")?.innerText.includes("members may accept its token until that expires")`)
}
