package webapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes/coordtest"
)

// slowFleet is a KV service in which a read of the fleet takes 100 ms. It counts those reads.
type slowFleet struct {
	pb.KVClient
	reads int
}

func (s *slowFleet) Txn(ctx context.Context, r *pb.TxnRequest, options ...grpc.CallOption) (*pb.TxnResponse, error) {
	if string(r.Success[0].GetRequestRange().GetKey()) == keys+"agents/" {
		s.reads++
		time.Sleep(100 * time.Millisecond)
	}
	return s.KVClient.Txn(ctx, r, options...)
}

// TestCostOfRequests counts how often a request reads the fleet in a minute in which keys change all the time.
func TestCostOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &slowFleet{KVClient: pb.NewKVClient(coordtest.Start(t).NewClient(t).ActiveConnection())}
		client := clientv3.NewCtxClient(t.Context())
		client.KV = clientv3.NewKVFromKVClient(store, client)
		always := make(chan struct{})
		close(always)
		h := New(Config{
			Client: client, User: func(context.Context) (string, error) { return "root", nil },
			Changed: func(string) (<-chan struct{}, func(), error) { return always, func() {}, nil },
		})
		post := func(route, body string) *httptest.ResponseRecorder {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, base+route, strings.NewReader(body))
			r.Header.Set("Accept-Encoding", "gzip")
			h.ServeHTTP(w, r)
			return w
		}
		if _, err := client.Put(t.Context(), keys+"agents/default/1", `{"id":"1","rollouts":{"reboot":true}}`); err != nil {
			t.Fatal(err)
		}
		if w := post("rollout/start", `{"group":"default"}`); w.Code != http.StatusOK {
			t.Fatal(w.Body)
		}
		for _, c := range []struct {
			route, body, encoding string
			least, most           int
		}{
			{"plan", "", "", 1, 1},
			{"plan", `{"limit":50}`, "gzip", 1, 1},
			{"rollout/status", `{"find":"1"}`, "gzip", 1, 1},
			{"changes", "", "", 0, 0},
			{"watch", "", "", 20, 60}, // at most a tenth of the time
			{"rollout/wait", "", "", 20, 60},
		} {
			store.reads = 0
			if got := post(c.route, c.body).Header().Get("Content-Encoding"); got != c.encoding {
				t.Errorf("%s %s has the encoding %q, want %q", c.route, c.body, got, c.encoding)
			}
			if store.reads < c.least || store.reads > c.most {
				t.Errorf("%s %s read the fleet %d times, want %d to %d", c.route, c.body, store.reads, c.least, c.most)
			}
		}
	})
}
