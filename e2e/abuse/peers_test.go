//go:build long

package abuse

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2/hpack"
)

// TestPeerPort checks that the peer port refuses clients that do not know the IDs of the cluster and the member, at
// no cost. (Without certificates, whoever knows the IDs can act as a member.)
func TestPeerPort(t *testing.T) {
	s := besiege(t)
	peers := hostOf(s.member.PeerURL)
	identity := func(cluster, from, to string) []hpack.HeaderField {
		return []hpack.HeaderField{{Name: "coordd-cluster-id", Value: cluster}, {Name: "coordd-from", Value: from}, {Name: "coordd-to", Value: to}}
	}
	for _, a := range []struct {
		name string
		more []hpack.HeaderField
	}{
		{"nobody", nil},
		{"another cluster", identity("1", "2", "3")},
		{"no numbers", identity("x", "-1", "ffffffffffffffffff")},
		{"IDs sent twice", append(identity("1", "2", "3"), identity("4", "5", "6")...)},
	} {
		for _, method := range []string{"Messages", "InstallSnapshot", "HasRun", "StorePosition", "LeaseRenew", "MemberPromote", "MemberRemove", "HashKV"} {
			t.Run(a.name+"/"+method, func(t *testing.T) {
				w := connect(t, peers)
				stream, err := w.open("/coordpb.Peer/"+method, a.more...)
				if err != nil {
					t.Fatal(err)
				}
				w.WriteData(stream, true, prefixed(false, 0, nil))
				if code, message := w.grpcStatus(t, stream); code != "9" {
					t.Errorf("the peer port answered %s %q, want FailedPrecondition", code, message)
				}
			})
		}
	}
	s.endure(t, 64*mib, func(t *testing.T) func() {
		var conns []*wire
		for i := range 20 {
			w := connect(t, peers)
			w.drain()
			conns = append(conns, w)
			w.SetWriteDeadline(time.Now().Add(5 * time.Second))
			flood(strength(500, 5000), func(int) error {
				stream, err := w.open("/coordpb.Peer/Messages", identity(fmt.Sprint(i), "2", "3")...)
				if err != nil {
					return err
				}
				return w.WriteData(stream, false, prefixed(false, 60*mib, []byte(strings.Repeat("x", 1000))))
			})
		}
		return closeAll(conns)
	})
}
