package etcdapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

func TestWatchCreatedComesFirst(t *testing.T) {
	r := newHarness(t, nil)
	first := r.Put(t, "a", "1")
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: first})
	if got := s.Next(); !got.Created || got.Canceled || got.WatchId != 0 || len(got.Events) != 0 {
		t.Fatalf("first response %v, want created", got)
	}
	got := s.Next()
	if len(got.Events) != 1 || got.Events[0].Kv.ModRevision != first || got.Header.Revision < first {
		t.Fatalf("second response %v, want the event of revision %d", got, first)
	}
}

func TestWatchReturnsMatchingEvents(t *testing.T) {
	r := newHarness(t, nil)
	for _, key := range []string{"a", "b", "b1", "c"} {
		r.Put(t, key, "old")
	}
	for _, c := range []struct {
		name    string
		request *pb.WatchCreateRequest
		want    string
	}{
		{"one key", &pb.WatchCreateRequest{Key: []byte("b")}, "PUT b new, DELETE b"},
		{"range", &pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("c")}, "PUT b new, PUT b1 new, DELETE b"},
		{"from key", &pb.WatchCreateRequest{Key: []byte("b1"), RangeEnd: []byte{0}}, "PUT b1 new, PUT c new, DELETE c"},
		{"all", &pb.WatchCreateRequest{RangeEnd: []byte{0}}, "PUT a new, PUT b new, PUT b1 new, PUT c new, DELETE b, DELETE c"},
		{"no puts", &pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte{0}, Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}}, "DELETE b, DELETE c"},
		{"no deletes", &pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("c"), Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NODELETE}}, "PUT b new, PUT b1 new"},
		{"with previous", &pb.WatchCreateRequest{Key: []byte("b"), PrevKv: true}, "PUT b new (old), DELETE b (new)"},
	} {
		c.request.StartRevision = r.Store.Revision() + 1
		s := r.Watch(t)
		s.Create(c.request)
		s.Next()
		for _, key := range []string{"a", "b", "b1", "c"} {
			r.Put(t, key, "new")
		}
		for _, key := range []string{"b", "c"} {
			if _, err := r.Client.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for want := strings.Count(c.want, ",") + 1; len(got) < want; {
			for _, e := range s.Next().Events {
				got = append(got, describe(e))
			}
		}
		if line := strings.Join(got, ", "); line != c.want {
			t.Errorf("%s: %s; want %s", c.name, line, c.want)
		}
		for _, key := range []string{"a", "b", "b1", "c"} {
			r.Put(t, key, "old")
		}
	}
}

func describe(e *mvccpb.Event) string {
	text := fmt.Sprintf("%s %s", e.Type, e.Kv.Key)
	if e.Type == mvccpb.Event_PUT {
		text += " " + string(e.Kv.Value)
	}
	if e.PrevKv != nil {
		text += fmt.Sprintf(" (%s)", e.PrevKv.Value)
	}
	return text
}

func TestWatchIDs(t *testing.T) {
	r := newHarness(t, nil)
	s := r.Watch(t)
	created := func(request *pb.WatchCreateRequest) *pb.WatchResponse {
		t.Helper()
		request.Key = []byte("a")
		s.Create(request)
		return s.Next()
	}
	for _, c := range []struct{ ask, want int64 }{{0, 0}, {1, 1}, {0, 2}, {7, 7}, {0, 3}} {
		if got := created(&pb.WatchCreateRequest{WatchId: c.ask}); got.WatchId != c.want || got.Canceled {
			t.Errorf("asked for watch id %d: %v, want %d", c.ask, got, c.want)
		}
	}
	for reason, request := range map[string]*pb.WatchCreateRequest{
		"mvcc: duplicate watch ID provided on the WatchStream": {WatchId: 7},
		"mvcc: watcher range is empty":                         {RangeEnd: []byte("A")},
		rpctypes.ErrCompacted.Error():                          {StartRevision: -1},
	} {
		got := created(request)
		if got.WatchId != -1 || !got.Created || !got.Canceled || got.CancelReason != reason {
			t.Errorf("refused watch: %v, want id -1 and reason %q", got, reason)
		}
	}
}

func TestWatchCancel(t *testing.T) {
	r := newHarness(t, nil)
	s := r.Watch(t)
	for id := range int64(2) {
		s.Create(&pb.WatchCreateRequest{Key: []byte("a"), WatchId: id + 5})
		s.Next()
	}
	s.Cancel(99) // unknown id: no response
	s.Cancel(5)
	if got := s.Next(); got.WatchId != 5 || !got.Canceled || got.Created || got.CancelReason != "" {
		t.Fatalf("answer to a cancel: %v", got)
	}
	r.Put(t, "a", "1")
	if got := s.Next(); got.WatchId != 6 || len(got.Events) != 1 {
		t.Fatalf("after the cancel: %v, want the other watcher's event", got)
	}
}

func TestWatchOfCompactedRevision(t *testing.T) {
	r := newHarness(t, nil)
	for range 4 {
		r.Put(t, "a", "1")
	}
	if _, err := r.Client.Compact(t.Context(), 4); err != nil {
		t.Fatal(err)
	}
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2})
	if got := s.Next(); !got.Created || got.Canceled {
		t.Fatalf("first response %v, want created", got)
	}
	if got := s.Next(); !got.Canceled || got.Created || got.CompactRevision != 4 || got.WatchId != 0 {
		t.Fatalf("second response %v, want canceled with compact revision 4", got)
	}
	for response := range r.Client.Watch(t.Context(), "a", clientv3.WithRev(2)) {
		if !errors.Is(response.Err(), rpctypes.ErrCompacted) || response.CompactRevision != 4 {
			t.Fatalf("the official client got %v, want %v", response.Err(), rpctypes.ErrCompacted)
		}
	}
}

func TestWatchOfFutureRevision(t *testing.T) {
	r := newHarness(t, nil)
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 4})
	s.Next()
	for range 3 {
		r.Put(t, "a", "1")
	}
	if got := s.Next(); len(got.Events) != 1 || got.Events[0].Kv.ModRevision != 4 {
		t.Fatalf("the stream returned %v, want the event of revision 4 first", got)
	}
}

// TestWatchHeaderIsNotAheadOfEvents checks that a client misses no event if it resumes from the revision in a
// response's header.
func TestWatchHeaderIsNotAheadOfEvents(t *testing.T) {
	r := newHarness(t, nil)
	const writes = 500
	written := make(chan error, 1)
	go func() {
		for range writes {
			if _, err := r.Client.Put(context.Background(), "a", "1"); err != nil {
				written <- err
				return
			}
		}
		written <- nil
	}()
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a"), ProgressNotify: true})
	next := s.Next().Header.Revision + 1
	for next <= writes+1 {
		s.Progress()
		got := s.Next()
		for _, e := range got.Events {
			if e.Kv.ModRevision != next {
				t.Fatalf("event of revision %d, want %d: the last header was ahead, or an event is lost", e.Kv.ModRevision, next)
			}
			next++
		}
		if got.Header.Revision >= next {
			t.Fatalf("%v has header revision %d, but the client has only events below %d", got, got.Header.Revision, next)
		}
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
}

func TestManualProgress(t *testing.T) {
	r := newHarness(t, nil)
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a")})
	s.Next()
	s.Create(&pb.WatchCreateRequest{Key: []byte("b")})
	s.Next()
	last := r.Put(t, "other", "1")
	s.Progress()
	if got := s.Next(); got.WatchId != -1 || got.Header.Revision < last || len(got.Events) != 0 || got.Created || got.Canceled {
		t.Fatalf("answer to a progress request: %v, want id -1 at revision %d", got, last)
	}
}

func TestManualProgressWaitsForFutureWatchers(t *testing.T) {
	r := newHarness(t, nil)
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a")})
	s.Next()
	s.Create(&pb.WatchCreateRequest{Key: []byte("b"), StartRevision: 4})
	s.Next()
	s.Progress()
	for range 3 {
		r.Put(t, "other", "1")
	}
	if got := s.Next(); got.WatchId != -1 || got.Header.Revision < 4 {
		t.Fatalf("answer to a progress request: %v, want id -1 and no revision below 4", got)
	}
}

func TestProgressOfIdleWatchers(t *testing.T) {
	r := newHarness(t, func(c *rpc.Config) { c.ProgressInterval = 20 * time.Millisecond })
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("silent")})
	s.Next()
	s.Create(&pb.WatchCreateRequest{Key: []byte("a"), ProgressNotify: true})
	s.Next()
	last := r.Put(t, "other", "1")
	for {
		got := s.Next()
		if got.WatchId != 1 || len(got.Events) > 0 {
			t.Fatalf("the stream returned %v, want progress of watcher 1", got)
		}
		if got.Header.Revision >= last {
			return
		}
	}
}

// TestProgressAtOnceWithoutEvents checks that a watcher that starts in the past gets a progress response at once,
// without waiting for a tick.
func TestProgressAtOnceWithoutEvents(t *testing.T) {
	r := newHarness(t, nil)
	first := r.Put(t, "a", "1")
	last := r.Put(t, "other", "1")
	s := r.Watch(t)
	for id, start := range []int64{first + 1, first, last + 1, 0} {
		s.Create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: start, ProgressNotify: true, WatchId: int64(id + 1)})
		if got := s.Next(); !got.Created {
			t.Fatalf("the stream returned %v, want created", got)
		}
		switch start {
		case first + 1:
			if got := s.Next(); got.WatchId != 1 || len(got.Events) != 0 || got.Header.Revision != last {
				t.Errorf("the stream returned %v, want progress at revision %d", got, last)
			}
		case first:
			if got := s.Next(); len(got.Events) != 1 {
				t.Errorf("the stream returned %v, want the event", got)
			}
		}
	}
	// Watchers that start at the current revision or later get no progress response.
	r.Put(t, "a", "2")
	for range 4 {
		if got := s.Next(); len(got.Events) != 1 {
			t.Errorf("the stream returned %v, want the event", got)
		}
	}
}

func TestFragments(t *testing.T) {
	const limit = 1000
	var events []*mvccpb.Event
	for i := range 50 {
		size := i * 7
		if i == 20 {
			size = 3 * limit // larger than a fragment
		}
		events = append(events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: fmt.Append(nil, i), Value: bytes.Repeat([]byte{1}, size)}})
	}
	header := &pb.ResponseHeader{ClusterId: 1 << 63, MemberId: 1 << 63, Revision: 1 << 40, RaftTerm: 1 << 20}
	var joined []*mvccpb.Event
	fragments := func(r *pb.WatchResponse) (parts []*pb.WatchResponse) {
		_ = sendFragments(func(part *pb.WatchResponse) error {
			parts = append(parts, part)
			return nil
		}, r, limit)
		return parts
	}
	parts := fragments(&pb.WatchResponse{Header: header, WatchId: 7, Events: events})
	for i, part := range parts {
		if size := proto.Size(part); size > limit && len(part.Events) > 1 {
			t.Errorf("part %d has %d bytes, want at most %d", i, size, limit)
		}
		if part.WatchId != 7 || part.Header != header || part.Fragment != (i < len(parts)-1) {
			t.Errorf("part %d of %d: id %d, fragment %t", i, len(parts), part.WatchId, part.Fragment)
		}
		joined = append(joined, part.Events...)
	}
	if !slices.Equal(joined, events) {
		t.Errorf("the parts have %d events, want all %d in order", len(joined), len(events))
	}
	if whole := fragments(&pb.WatchResponse{Header: header, Events: events[:1]}); len(whole) != 1 || whole[0].Fragment {
		t.Errorf("a small response was split into fragments: %d parts", len(whole))
	}
}

// TestRevisionIsWholeOrInFragments deletes many keys in one revision. The events with their previous values
// are larger than any request.
func TestRevisionIsWholeOrInFragments(t *testing.T) {
	r := newHarness(t, nil)
	const keys = 100
	for i := range keys {
		r.Put(t, fmt.Sprintf("k%02d", i), strings.Repeat("v", 32<<10))
	}
	watch := func(fragment bool) *apitest.WatchStream {
		s := r.Watch(t)
		s.Create(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true, Fragment: fragment})
		s.Next()
		return s
	}
	whole, parts := watch(false), watch(true)
	if _, err := r.Client.Delete(t.Context(), "k", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	if got := whole.Next(); len(got.Events) != keys || got.Fragment {
		t.Errorf("%d events, fragment %t, in the first response; want all %d", len(got.Events), got.Fragment, keys)
	}
	responses := 0
	for events := 0; events < keys; responses++ {
		got := parts.Next()
		events += len(got.Events)
		if got.Fragment != (events < keys) {
			t.Errorf("response %d, up to event %d of %d: fragment %t", responses, events, keys, got.Fragment)
		}
	}
	if responses < 2 {
		t.Errorf("%d responses to the watcher that accepts fragments, want several", responses)
	}
}

// TestWatchersOfAStreamTakeTurns checks that a watcher with a long history does not block the other watchers of its
// stream.
func TestWatchersOfAStreamTakeTurns(t *testing.T) {
	r := newHarness(t, nil)
	for i := range 64 {
		r.Put(t, "much", fmt.Sprint(i)+strings.Repeat("v", 64<<10))
	}
	r.Put(t, "little", "1")
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("much"), StartRevision: 1})
	s.Create(&pb.WatchCreateRequest{Key: []byte("little"), StartRevision: 1})
	before := 0
	for {
		got := s.Next()
		if got.WatchId == 1 && len(got.Events) > 0 {
			break
		}
		before += len(got.Events)
	}
	if before >= 64 {
		t.Errorf("the second watcher waited for all %d events of the first", before)
	}
}

func TestOfficialClientWatches(t *testing.T) {
	r := newHarness(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watch := r.Client.Watch(clientv3.WithRequireLeader(ctx), "a", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithFragment(), clientv3.WithCreatedNotify())
	if got := <-watch; !got.Created {
		t.Fatalf("first response %v, want created", got)
	}
	const writes = 200
	var want, got []string
	for i := range writes {
		key := fmt.Sprintf("a%d", i)
		r.Put(t, key, "x")
		want = append(want, key)
	}
	for len(got) < writes {
		response, ok := <-watch
		if !ok || response.Err() != nil {
			t.Fatalf("watch ended: %v", response.Err())
		}
		for _, e := range response.Events {
			got = append(got, string(e.Kv.Key))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
}
