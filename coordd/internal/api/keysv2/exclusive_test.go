package keysv2_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
)

type node struct {
	Key           string
	ModifiedIndex int64
	Nodes         []node
}

// ask sends a request with a value. It returns the status and the node in the response.
func ask(t *testing.T, method, where, value string) (status int, n node) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, where, strings.NewReader(url.Values{"value": {value}}.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var e struct{ Node node }
	if err := json.NewDecoder(response.Body).Decode(&e); err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, e.Node
}

// TestOneSwapWins: of several simultaneous swaps of the same value, exactly one succeeds.
func TestOneSwapWins(t *testing.T) {
	at := coorddtest.Start(t) + "/v2/keys/a"
	_, n := ask(t, http.MethodPut, at, "0")
	for round := range 20 {
		var mu sync.Mutex
		won, where := 0, fmt.Sprint(at, "?prevIndex=", n.ModifiedIndex)
		var swapping sync.WaitGroup
		for worker := range 8 {
			swapping.Go(func() {
				status, swapped := ask(t, http.MethodPut, where, fmt.Sprint(worker))
				mu.Lock()
				defer mu.Unlock()
				if status == http.StatusOK {
					won++
					n.ModifiedIndex = max(n.ModifiedIndex, swapped.ModifiedIndex)
				} else if status != http.StatusPreconditionFailed {
					t.Errorf("a swap returned status %d, want 200 or 412", status)
				}
			})
		}
		swapping.Wait()
		if won != 1 {
			t.Fatalf("round %d: %d swaps of the same value succeeded, want 1", round, won)
		}
	}
}

// TestNamesInOrder: each in-order node has a higher name than all nodes that were created before
// it, even if many are created at once.
func TestNamesInOrder(t *testing.T) {
	at := coorddtest.Start(t) + "/v2/keys/q"
	var making sync.WaitGroup
	for range 8 {
		making.Go(func() {
			for range 20 {
				if status, _ := ask(t, http.MethodPost, at, "v"); status != http.StatusCreated {
					t.Errorf("POST returned status %d, want 201", status)
				}
			}
		})
	}
	making.Wait()
	_, q := ask(t, http.MethodGet, at, "")
	if len(q.Nodes) != 160 || !slices.IsSortedFunc(q.Nodes, func(a, b node) int { return int(a.ModifiedIndex - b.ModifiedIndex) }) {
		t.Errorf("got %d nodes, want 160 in the order of their creation", len(q.Nodes))
	}
}
