//go:build long

package abuse

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
)

// fill puts n keys below a prefix.
func (s *siege) fill(t *testing.T, prefix string, n, size int) {
	t.Helper()
	client := s.client(t)
	value := strings.Repeat("v", size)
	perTxn := max(1, min(100, mib/(size+64)))
	var g errgroup.Group
	g.SetLimit(8)
	for first := 0; first < n; first += perTxn {
		g.Go(func() error {
			var ops []clientv3.Op
			for i := first; i < min(n, first+perTxn); i++ {
				ops = append(ops, clientv3.OpPut(fmt.Sprintf("%s%08d", prefix, i), value))
			}
			_, err := client.Txn(t.Context()).Then(ops...).Commit()
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// noWindow prevents the server from sending responses: the window of every stream is 0.
var noWindow = http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}

// TestUnreadAnswers makes many calls on connections whose windows stay closed.
func TestUnreadAnswers(t *testing.T) {
	s := besiege(t)
	s.fill(t, "/small/", strength(100_000, 500_000), 200)
	s.fill(t, "/big/", 8, 1400<<10)
	everything := &pb.RangeRequest{Key: []byte("/small/"), RangeEnd: []byte("/small0")}
	page := proto.CloneOf(everything)
	page.Limit = 500
	type scenario struct {
		name, method string
		request      proto.Message
		calls        int // on each connection
		bound        int64
	}
	scenarios := []scenario{
		{"large answers", pb.KV_Range_FullMethodName, everything, 200, 512 + 10*int64(strength(100_000, 500_000))*256/mib},
		{"pages", pb.KV_Range_FullMethodName, page, 2000, 1536},
		{"large values", pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("/big/00000001")}, 500, 1536},
		{"large values in transactions", pb.KV_Txn_FullMethodName, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{
			RequestRange: &pb.RangeRequest{Key: []byte("/big/00000001")}}}}}, 500, 1536},
	}
	if *full { // this one takes most of a minute
		scenarios = append(scenarios, scenario{"streams of everything", "/etcdserverpb.KV/RangeStream", everything, 500, 1536})
	}
	for _, a := range scenarios {
		t.Run(a.name, func(t *testing.T) {
			s.endure(t, a.bound*mib, func(t *testing.T) func() {
				var conns []*wire
				for range 4 {
					w := connect(t, s.address(), noWindow)
					w.drain()
					conns = append(conns, w)
					flood(a.calls, func(int) error { return w.call(a.method, a.request) })
				}
				// Other clients must get large responses: the server disconnects clients that do not read.
				ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
				defer cancel()
				client := newClient(t, clientv3.Config{Endpoints: []string{s.member.ClientURL}, MaxCallRecvMsgSize: 1 << 30})
				var got *clientv3.GetResponse
				err := repeated(ctx, func() (err error) {
					got, err = client.Get(ctx, "/small/", clientv3.WithPrefix())
					return err
				})
				if err != nil || len(got.Kvs) < 100_000 {
					t.Errorf("another client got no large answer during the attack: %v", err)
				}
				return closeAll(conns)
			})
		})
	}
}

// postUnread makes n requests over HTTP/1, each on a new connection, and reads only the status of each response.
func (s *siege) postUnread(t *testing.T, n int, path, body string) (conns []net.Conn, answered map[string]int) {
	t.Helper()
	for range n {
		conn := dial(t, s.address())
		testenv.Must(t, conn.(*net.TCPConn).SetReadBuffer(4<<10))
		conns = append(conns, conn)
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
	}
	answered = map[string]int{}
	for _, conn := range conns {
		status := make([]byte, len("HTTP/1.1 200"))
		conn.SetReadDeadline(time.Now().Add(waitTimeout))
		if _, err := io.ReadFull(conn, status); err != nil {
			t.Fatalf("the server did not answer: %v", err)
		}
		answered[string(status)]++
	}
	return conns, answered
}

// TestUnreadJSON requests large responses over HTTP/1 and does not read them.
func TestUnreadJSON(t *testing.T) {
	s := besiege(t)
	s.fill(t, "/large/", 12, 1200<<10)
	s.endure(t, 1500*mib, func(t *testing.T) func() {
		// The status comes when the whole response is built, or when there is no room for it.
		conns, answered := s.postUnread(t, strength(20, 300), "/v3/kv/range", `{"key":"L2xhcmdlLw==","range_end":"L2xhcmdlMA=="}`)
		if built, refused := answered["HTTP/1.1 200"], answered["HTTP/1.1 429"]; built < 2 || built+refused != len(conns) {
			t.Errorf("the answers are %v, want several whole ones and otherwise refusals", answered)
		}
		response, err := (&http.Client{Timeout: waitTimeout}).Post(s.member.ClientURL+"/v3/kv/range", "", strings.NewReader(`{"key":"L3dpdG5lc3M="}`))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if answer, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(answer), "kvs") {
			t.Errorf("another client got no JSON during the attack: %s %v", answer, err)
		}
		return closeAll(conns)
	})
}

// TestUnreadJSONWatches watches a long history over HTTP/1 from one host and reads nothing. Other clients
// must get their events.
func TestUnreadJSONWatches(t *testing.T) {
	// A member gives up on a write after two election timeouts and five seconds. On a busy machine it needs longer while
	// it encodes the first events of all watches. The only member holds no elections, so its limit can match waitTimeout.
	s := besiege(t, "--election-timeout", "25000")
	s.fill(t, "/past/", 60, 900<<10)
	s.endure(t, 1500*mib, func(t *testing.T) func() {
		conns, _ := s.postUnread(t, strength(450, 2000), "/v3/watch",
			`{"create_request":{"key":"L3Bhc3Qv","range_end":"L3Bhc3Qw","start_revision":"1"}}`)
		const writes = 5
		ctx, cancel := context.WithTimeout(t.Context(), writes*waitTimeout)
		defer cancel()
		client := s.client(t)
		events := client.Watch(ctx, "/seen")
		for i := range writes {
			err := repeated(ctx, func() error {
				_, err := client.Put(ctx, "/seen", strings.Repeat("v", 8<<10))
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			if r := <-events; len(r.Events) != 1 {
				t.Fatalf("another client did not get event %d during the attack: %v", i, r.Err())
			}
		}
		return closeAll(conns)
	})
}
