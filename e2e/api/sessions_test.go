//go:build long

package api

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
)

// A late copy of an Acquire can reach a member that has not heard of the release.
func TestMemberThatIsBehindRepeatsNoGrant(t *testing.T) {
	var links []*local.Proxy // to the members, in their order
	front := func(listen string) string {
		link := must.Get(local.StartProxy(strings.TrimPrefix(listen, "http://")))
		t.Cleanup(link.Close)
		links = append(links, link)
		return "http://" + link.Address()
	}

	// With this timeout, the member does not notice meanwhile that it is cut off.
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Plain: true, PeerFront: front, Flags: []string{"--election-timeout", "5000"}})
	leader, followers := harness.SplitLeader(t, c)
	current := coordv1.NewSessionsClient(harness.NewClient(t, leader.ClientURL).ActiveConnection())
	behind := coordv1.NewSessionsClient(harness.NewClient(t, followers[0].ClientURL).ActiveConnection())

	session := must.Get(current.Open(t.Context(), &coordv1.OpenSessionRequest{TtlSeconds: 600})).GetSession()
	acquire := &coordv1.AcquireRequest{
		Session: session, Attempt: "1", Limit: 1, Name: &coordv1.AcquireRequest_Semaphore{Semaphore: "n"},
	}
	if got := must.Get(behind.Acquire(t.Context(), acquire)); got.GetGranted() == nil {
		t.Fatalf("a free semaphore is not granted: %v", got)
	}

	links[slices.Index(c.Members, followers[0])].Hold(local.Requests)
	release := &coordv1.ReleaseAttemptRequest{Session: session, Attempt: "1", Name: &coordv1.ReleaseAttemptRequest_Semaphore{Semaphore: "n"}}
	must.Get(current.Release(t.Context(), release))

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if got, _ := behind.Acquire(ctx, acquire); got.GetGranted() != nil {
		t.Errorf("after the release, the attempt is granted again: %v", got)
	}
}
