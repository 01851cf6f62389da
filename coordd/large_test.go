package coordd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// startSmall starts a single member with the lowest memory limit.
func startSmall(t *testing.T) *Server {
	t.Helper()
	c := new(trio)
	c.cfgs[0] = machine(t, "small")
	c.cfgs[0].MemoryLimit = MinMemoryLimit
	c.start(t, 0)
	t.Cleanup(func() { c.stop(0) })
	c.awaitReady(t, 0)
	return c.servers[0]
}

// Writes that read much, and watches of old values, need several times a member's buffers together. Each client must still get
// its whole answer.
func TestLargeAnswersTakeTurns(t *testing.T) {
	const keys, clients = 20, 16
	server := startSmall(t)
	client := connectTo(t, server)
	value := strings.Repeat("v", 200_000)
	for i := range keys {
		if _, err := client.Put(t.Context(), fmt.Sprintf("large/%02d", i), value); err != nil {
			t.Fatal(err)
		}
	}
	var all sync.WaitGroup
	for i := range clients {
		client := connectTo(t, server)
		all.Go(func() {
			key := fmt.Sprint("small/", i)
			r, err := client.Txn(t.Context()).Then(clientv3.OpGet("large/", clientv3.WithPrefix()), clientv3.OpPut(key, "x"), clientv3.OpGet(key)).Commit()
			if err != nil {
				t.Error(err)
				return
			}
			large, own := r.Responses[0].GetResponseRange().Kvs, r.Responses[2].GetResponseRange().Kvs
			if len(large) != keys || string(large[keys-1].Value) != value || len(own) != 1 || own[0].ModRevision != r.Header.Revision || r.Header.ClusterId == 0 {
				t.Errorf("a transaction read %d large keys and %v, with the header %v", len(large), own, r.Header)
			}
		})
		all.Go(func() {
			seen := 0
			for r := range client.Watch(t.Context(), "large/", clientv3.WithPrefix(), clientv3.WithRev(1)) {
				for _, e := range r.Events {
					if want := fmt.Sprintf("large/%02d", seen); string(e.Kv.Key) != want || string(e.Kv.Value) != value {
						t.Errorf("a watch got %s with %d bytes, want %s", e.Kv.Key, len(e.Kv.Value), want)
					}
					seen++
				}
				if seen >= keys {
					return
				}
			}
			t.Errorf("a watch ended after %d events", seen)
		})
	}
	all.Wait()
}

// Watches over JSON wait for memory like those over gRPC. None ends because the others get the same large event.
func TestLargeEventReachesAllJSONWatches(t *testing.T) {
	server := startSmall(t)
	var watches []*json.Decoder
	for range 20 {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.ClientURLs()[0]+"/v3/watch", strings.NewReader(`{"create_request":{"key":"aw=="}}`))
		if err != nil {
			t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(request) // returns when the watch is created
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		watches = append(watches, json.NewDecoder(response.Body))
	}
	if _, err := connectTo(t, server).Put(t.Context(), "k", strings.Repeat("v", 1<<20)); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for _, watch := range watches {
		all.Go(func() {
			var created, event json.RawMessage
			if err := errors.Join(watch.Decode(&created), watch.Decode(&event)); err != nil || len(event) < 1<<20 {
				t.Errorf("a watch got %.200s, %v; want the event", event, err)
			}
		})
	}
	all.Wait()
}
