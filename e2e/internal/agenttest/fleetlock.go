package agenttest

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// Zincati is a machine that speaks FleetLock.
type Zincati struct{ BaseURL, Group, ID string }

// Lock asks for a slot, and reports whether the machine has one.
func (z Zincati) Lock(t *testing.T) bool {
	t.Helper()
	return z.ask(t, "pre-reboot")
}

// Unlock releases the machine's slot, if it has one.
func (z Zincati) Unlock(t *testing.T) {
	t.Helper()
	if !z.ask(t, "steady-state") {
		t.Fatalf("%s cannot release its slot", z.ID)
	}
}

// ask repeats a request until the server and its store answer.
func (z Zincati) ask(t *testing.T, route string) (granted bool) {
	t.Helper()
	body := fmt.Sprintf(`{"client_params": {"id": %q, "group": %q}}`, z.ID, z.Group)
	harness.Await(t, z.BaseURL+" does not answer", func() bool {
		request, err := http.NewRequestWithContext(harness.Context(t), http.MethodPost, z.BaseURL+"v1/"+route, strings.NewReader(body))
		testenv.Must(t, err)
		request.Header.Set("fleet-lock-protocol", "true")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		granted = response.StatusCode == http.StatusOK
		if !granted && response.StatusCode != http.StatusConflict && response.StatusCode != http.StatusServiceUnavailable {
			text, _ := io.ReadAll(response.Body)
			t.Fatalf("%s of %s: %s: %s", route, z.ID, response.Status, text)
		}
		return response.StatusCode != http.StatusServiceUnavailable
	})
	return granted
}
