package kvcore

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
	sc := scan{Cursor: c, from: 10, budget: 1, readTxn: readTxn{view: before, store: s}}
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
