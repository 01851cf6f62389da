package recipes

import (
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOwnRemovalCostsNothing checks that the deletion of a key causes requests only while its hold lasts. The watch of a
// hold ends later than the hold, so it can see the release.
func TestOwnRemovalCostsNothing(t *testing.T) {
	f := newFixture(t)
	h := f.lock(f.mutex(f.session, "one"))
	watch := &ownWatch{entry: h.entry, key: h.entry.key}
	removal := clientv3.WatchResponse{Events: []*clientv3.Event{{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(watch.key), ModRevision: h.entry.revision + 1}}}}
	if watch.handle(removal) == nil {
		t.Error("a hold ignores the deletion of its key")
	}
	f.unlock(h)
	if watch.handle(removal) != nil {
		t.Error("a released hold looks for the reason why its key is gone")
	}
}
