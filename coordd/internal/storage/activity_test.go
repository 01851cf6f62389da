package storage

import (
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestStoreIsBusyOnlyAfterRequests(t *testing.T) {
	store, err := openStore(filepath.Join(t.TempDir(), "db"))
	testenv.Must(t, err)
	defer store.Close()
	requests := activity{store: store}
	now := time.Now()
	for name, request := range map[string]func(){
		"write": func() { store.Apply(1, 1, []proto.Message{&pb.PutRequest{Key: []byte("k")}}) },
		"read": func() {
			_, err := store.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
			testenv.Must(t, err)
		},
	} {
		request()
		if !requests.isBusy(now) || !requests.isBusy(now.Add(idleAfter/2)) {
			t.Errorf("the store is idle just after a %s", name)
		}
		now = now.Add(idleAfter)
		if requests.isBusy(now) {
			t.Errorf("the store stays busy after a %s", name)
		}
	}
}
