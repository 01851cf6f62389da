package play

import (
	"sync"
	"testing"
)

// TestEndpointsChangeBesideFirstCall is for the race detector: an action can be the first to use the playground's client
// at the moment when a member begins to answer.
func TestEndpointsChangeBesideFirstCall(t *testing.T) {
	const before, after = "unix:///nonexistent/n1", "unix:///nonexistent/n2"

	for range 20 {
		client, err := newClient(before)
		if err != nil {
			t.Fatal(err)
		}
		p := &Playground{client: client}

		var firstCall sync.WaitGroup
		firstCall.Go(client.ActiveConnection().Connect)
		p.updateEndpoints(view{{Role: follower, URL: after}})
		firstCall.Wait()

		if got := client.Endpoints(); len(got) != 1 || got[0] != after {
			t.Errorf("the client has the endpoints %q, want only %q", got, after)
		}
		client.Close()
	}
}
