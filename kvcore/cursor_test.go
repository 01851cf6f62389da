package kvcore

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
)

// TestFutureCursorAfterRestore checks a cursor that waits for a future revision. Restore
// wakes it, but it must return nothing before its start, even if the writer runs while it
// becomes idle again.
func TestFutureCursorAfterRestore(t *testing.T) {
	put := []proto.Message{&pb.PutRequest{Key: []byte("a")}}
	other, err := Open(backend.NewMemory(), Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	other.Apply(1, 1, put)
	flush(t, other)
	snap, err := other.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snap.Close()
	var file bytes.Buffer
	if _, err := snap.WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	b, err := backend.RestoreMemory(&file)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(backend.NewMemory(), Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c := s.Watch(WatchOptions{Key: []byte("a"), StartRevision: 10}, func() {})
	if err := s.Restore(b); err != nil {
		t.Fatal(err)
	}
	if events, _, err := c.Next(1); len(events) > 0 || err != nil {
		t.Errorf("Next after Restore = %v, %v, want no events", events, err)
	}
	before := s.view.Load()
	sc := scan{Cursor: c, from: 10, budget: 1, readTxn: s.readTxnOf(before, ReadOptions{})}
	sc.run()
	if err := sc.close(); err != nil {
		t.Fatal(err)
	}
	c.next = sc.from
	s.Apply(2, 1, put)
	if c.markCaughtUp(before) {
		t.Fatal("the cursor became idle, but there is a new view")
	}
	if events, _, err := c.Next(1); len(events) > 0 || err != nil {
		t.Errorf("Next before revision 10 = %v, %v, want no events", events, err)
	}
	if got := c.Revision(); got != s.Revision() {
		t.Errorf("progress %d, want %d", got, s.Revision())
	}
}

// TestCursorLooksAgainBeforeSleep checks that a cursor that becomes idle while a view is
// published sees the new view, because the writer may have checked the cursor before.
func TestCursorLooksAgainBeforeSleep(t *testing.T) {
	s, err := Open(backend.NewMemory(), Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	put := []proto.Message{&pb.PutRequest{Key: []byte("a")}}
	c := s.Watch(WatchOptions{Key: []byte("a")}, func() {})
	s.Apply(1, 1, put)
	before := s.view.Load() // the view that the cursor has read before the second put
	s.Apply(2, 1, put)      // does not mark the cursor: it is awake
	c.next = before.revision + 1
	if c.markCaughtUp(before) {
		t.Fatal("the cursor became idle, but there is a new view")
	}
	if events, _, err := c.Next(1 << 20); len(events) != 1 || err != nil {
		t.Errorf("Next = %v, %v, want the second put", events, err)
	}
}

// TestResumedCursorSkipsOtherKeys: the work of a watch from the past depends on the changes of its range, not on those of the store.
func TestResumedCursorSkipsOtherKeys(t *testing.T) {
	s, err := Open(backend.NewMemory(), Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var applied uint64
	apply := func(requests ...proto.Message) (revision int64) {
		applied++
		s.Apply(applied, 1, requests)
		return s.Revision()
	}
	others := slices.Repeat([]proto.Message{&pb.PutRequest{Key: []byte("other")}}, 3*maxRecent)
	start := apply(&pb.PutRequest{Key: []byte("quiet/a")}) + 1
	apply(others...)
	want := []int64{apply(&pb.DeleteRangeRequest{Key: []byte("quiet/a")}), apply(&pb.PutRequest{Key: []byte("quiet/b")})}
	apply(others...)
	want = append(want, apply(&pb.PutRequest{Key: []byte("quiet/b")}))
	flush(t, s)

	c := s.Watch(WatchOptions{Key: []byte("quiet/"), RangeEnd: []byte("quiet0"), StartRevision: start}, func() {})
	var got []int64
	for more := true; more; {
		var events []*mvccpb.Event
		if events, more, err = c.Next(1 << 20); err != nil || len(events) == 0 {
			t.Fatalf("after the revisions %v, a call of Next has found nothing: %v", got, err)
		}
		for _, e := range events {
			got = append(got, e.Kv.ModRevision)
		}
	}
	if !slices.Equal(got, want) || c.Revision() != s.Revision() {
		t.Errorf("the events up to %d have the revisions %v, want %v", c.Revision(), got, want)
	}
}
