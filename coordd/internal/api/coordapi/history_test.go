package coordapi

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestHistoryOfAKey reads the changes of a key in parts, and finds the revision of a time.
func TestHistoryOfAKey(t *testing.T) {
	r := newHarness(t, nil)
	first, last := r.Put(t, "k", "1"), r.Put(t, "k", "2")
	history := coordv1.NewHistoryClient(r.Conn)
	found, err := history.Changes(t.Context(), &coordv1.ChangesRequest{Key: []byte("k"), Limit: 1})
	if err != nil || len(found.Changes) != 1 || !found.More || found.Changes[0].Revision != last || string(found.Changes[0].Value) != "2" {
		t.Fatalf("the last change: %v, %v", found, err)
	}
	newest := found.Changes[0]
	if found, err = history.Changes(t.Context(), &coordv1.ChangesRequest{Key: []byte("k"), BeforeRevision: last}); err != nil || found.More ||
		len(found.Changes) != 1 || found.Changes[0].Revision != first {
		t.Fatalf("the change before: %v, %v", found, err)
	}
	now, err := history.Moment(t.Context(), &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: newest.TimeMillis}})
	if err != nil || now.Revision != last || now.TimeMillis != newest.TimeMillis {
		t.Errorf("at the time of the last change: %v, %v", now, err)
	}
	if _, err := pb.NewKVClient(r.Conn).Compact(t.Context(), &pb.CompactionRequest{Revision: last}); err != nil {
		t.Fatal(err)
	}
	_, err = history.Moment(t.Context(), &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_TimeMillis{TimeMillis: 1}})
	if status.Code(err) != codes.OutOfRange || !strings.Contains(err.Error(), "the history begins at revision") {
		t.Errorf("before the history: %v", err)
	}
}
