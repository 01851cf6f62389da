package peer_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

func TestHasRunAsksTheOthers(t *testing.T) {
	r := newReceiver(t)
	const carol = 98
	for _, c := range []struct {
		cluster, self uint64
		want          string
	}{
		{cluster, alice, "away: Unavailable false false, bob: OK true true"},
		{cluster, carol, "away: Unavailable false false, bob: OK false true"},
		{cluster + 1, alice, "away: Unavailable false false, bob: FailedPrecondition false false"},
	} {
		var got []string
		for a := range (peer.Self{ClusterID: c.cluster, MemberID: c.self}).AskHasRun(t.Context(), []*coordpb.Member{
			{Id: c.self, Name: "self", PeerUrls: []string{"http://127.0.0.1:1"}},
			{Id: bob, Name: "bob", PeerUrls: []string{"http://" + r.address}},
			{Id: 99, Name: "away", PeerUrls: []string{"http://127.0.0.1:1"}}, // where nothing listens
		}) {
			got = append(got, fmt.Sprintf("%s: %v %t %t", a.From.Name, status.Code(a.Err), a.Response.GetHasRun(), a.Response.GetClusterHasRun()))
		}
		if slices.Sort(got); strings.Join(got, ", ") != c.want {
			t.Errorf("member %x of cluster %x gets %q, want %q", c.self, c.cluster, got, c.want)
		}
	}
}
