package browser

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestSignOutEndsTheToken(t *testing.T) {
	member := start(t, 1).Members[0].ClientURL
	p := open(t, member, "#/keys/")
	p.sees("Sign out")
	token := eval[string](p, `Object.values(sessionStorage).map((text) => JSON.parse(text).token).find(Boolean)`)

	read := func() int {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, member+"/v3/kv/range", strings.NewReader(`{"key": "YQ=="}`))
		testenv.Must(t, err)
		r.Header.Set("Authorization", token)
		response, err := http.DefaultClient.Do(r)
		testenv.Must(t, err)
		defer response.Body.Close()
		return response.StatusCode
	}
	if status := read(); status != http.StatusOK {
		t.Fatalf("before the sign-out, the token gets status %d", status)
	}

	p.press("Sign out")
	p.sees("This cluster has users.")
	harness.Await(t, "the token still works after the sign-out", func() bool { return read() == http.StatusUnauthorized })
}

func TestSignOutSaysIfTheTokenStaysValid(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	testenv.Must(t, os.WriteFile(key, []byte("a key for signing tokens"), 0o600))
	member := start(t, 1, "--auth-token", "jwt,sign-method=HS256,priv-key="+key).Members[0].ClientURL

	p := open(t, member, "#/keys/")
	p.press("Sign out")
	p.await(`document.querySelector("dialog[open]")?.innerText.includes("members may accept its token until that expires")`)
}
