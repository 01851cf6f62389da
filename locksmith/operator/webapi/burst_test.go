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
)

// emptyStore is the KV service of a store without keys. It counts how often the fleet is read.
type emptyStore struct {
	pb.KVClient
	reads int
}

func (s *emptyStore) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}}, nil
}

func (s *emptyStore) Txn(_ context.Context, r *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if len(r.Success) > 1 && strings.HasPrefix(string(r.Success[0].GetRequestRange().Key), keys) { // the first request for the fleet
		s.reads++
	}
	answer := &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: int64(s.reads)}}
	for range r.Success {
		answer.Responses = append(answer.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{}}})
	}
	return answer, nil
}

// TestWatchOfManyChanges: even if keys change all the time, the fleet is read only twice a second, and an unchanged
// plan is sent once.
func TestWatchOfManyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, client := &emptyStore{}, clientv3.NewCtxClient(t.Context())
		client.KV = clientv3.NewKVFromKVClient(store, client)
		always := make(chan struct{})
		close(always)
		h := New(Config{Client: client, Changed: func(string) (<-chan struct{}, func(), error) { return always, func() {}, nil }})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second-time.Millisecond)
		defer cancel()
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, base+"watch", nil))
		if want := `{"group":"default","policy":{"count_missing":true},"standing":{},"cluster":{"policy":{},"standing":{}},"machines":[],"revision":1,"limit":{"group":"default","max":1,"taken":0}}` + "\n"; w.Body.String() != want {
			t.Errorf("sent %s, want %s", w.Body, want)
		}
		if store.reads != 20 {
			t.Errorf("the fleet was read %d times in 10 s, want 20", store.reads)
		}
	})
}
