//go:build long

package abuse

import (
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// from dials from another address of loopback.
func from(t *testing.T, host byte, address string) net.Conn {
	t.Helper()
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}, Timeout: waitTimeout}).Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// TestReadsOfOneHost sends more concurrent reads from one host than the member allows. It must refuse some of them,
// and serve another host.
func TestReadsOfOneHost(t *testing.T) {
	s := besiege(t)
	s.fill(t, "/page/", 2000, 200)
	s.endure(t, 1536*mib, func(t *testing.T) func() {
		var conns []net.Conn
		for s.metric(t, `coordd_requests_refused_total{reason="reads"}`) == 0 {
			w := begin(t, from(t, 2, s.address()))
			w.drain()
			conns = append(conns, w)
			flood(4000, func(int) error {
				return w.call(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("/page/"), RangeEnd: []byte("/page0"), Limit: 1500})
			})
		}
		kv := pb.NewKVClient(s.raw(t))
		for i := range 100 {
			if _, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/page/1")}); err != nil {
				t.Fatalf("the other host was refused after %d calls: %v", i, err)
			}
		}
		return closeAll(conns)
	})
}
