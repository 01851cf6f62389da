package play

import (
	"slices"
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

func TestClientAvoidsMembersWithoutLeader(t *testing.T) {
	const n1, n2, n3 = "unix:///nonexistent/n1", "unix:///nonexistent/n2", "unix:///nonexistent/n3"
	client, err := newClient(n1, n2, n3)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	p := &Playground{client: client}

	for _, step := range []struct {
		roles [3]role
		want  []string
	}{
		{[3]role{leader, follower, candidate}, []string{n1, n2}},
		{[3]role{observer, leader, follower}, []string{n2, n3}},
		{[3]role{alone, down, candidate}, []string{n1, n3}},
	} {
		p.updateEndpoints(view{{Role: step.roles[0], URL: n1}, {Role: step.roles[1], URL: n2}, {Role: step.roles[2], URL: n3}})
		if got := client.Endpoints(); !slices.Equal(got, step.want) {
			t.Errorf("with the roles %v, the client has the endpoints %q, want %q", step.roles, got, step.want)
		}
	}
}
