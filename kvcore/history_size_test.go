package kvcore_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

func applyEach(s *kvcore.Store, reqs ...proto.Message) {
	for _, req := range reqs {
		index, _ := s.Applied()
		s.Apply(index+1, 1, []proto.Message{req})
	}
}

// compactFully returns the bytes of history that a compaction has freed.
func compactFully(s *kvcore.Store, revision int64) int64 {
	before := s.TotalUsage().History
	applyEach(s, &pb.CompactionRequest{Revision: revision})
	for more := true; more; {
		_, more = s.CompactStep(1000)
	}
	return before - s.TotalUsage().History
}

// TestRevisionThatFrees compares the prediction with what compactions free.
func TestRevisionThatFrees(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	s := openMemory(t)
	for range 100 {
		for range 100 {
			key := fmt.Appendf(nil, "%d", rng.IntN(500))
			if rng.IntN(3) == 0 {
				applyEach(s, &pb.DeleteRangeRequest{Key: key})
			} else {
				applyEach(s, &pb.PutRequest{Key: key, Value: make([]byte, rng.IntN(200))})
			}
		}
		applyEach(s, &pb.PutRequest{Key: fmt.Appendf(nil, "new %d", s.Revision())})

		wanted := 1 + rng.Int64N(s.TotalUsage().History)
		revision := must.Get(s.RevisionThatFrees(wanted, 0, math.MaxInt64)) - 1
		before := compactFully(s, revision-1)
		if at := before + compactFully(s, revision); before >= wanted || at < wanted {
			t.Fatalf("for %d bytes: revision %d frees %d, and the one before it %d", wanted, revision, at, before)
		}
	}
}

func TestDeletionIsFreedOnlyAfterLaterPuts(t *testing.T) {
	s := openMemory(t)
	put := func(key string) { applyEach(s, &pb.PutRequest{Key: []byte(key), Value: make([]byte, 1000)}) }
	put("a")
	put("b")
	applyEach(s, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")})
	deletion := s.Revision()

	for i, want := range []int64{0, 0, 0, deletion + 1} {
		if got := must.Get(s.RevisionThatFrees(1, 2500, math.MaxInt64)); got != want {
			t.Errorf("after %d puts: revision %d, want %d", i, got, want)
		}
		put(fmt.Sprint(i))
	}
}

func TestOnlyDeletionsThatUndoRestoresAreKept(t *testing.T) {
	const lease = 7
	for _, c := range []struct {
		key    string
		lease  int64
		isKept bool
	}{{"/app/a", 0, true}, {"/app/a", lease, false}, {"/coordd/queues/a/1", 0, false}} {
		s := openMemory(t)
		applyEach(s, &pb.LeaseGrantRequest{ID: lease, TTL: 60},
			&pb.PutRequest{Key: []byte(c.key), Lease: c.lease}, &pb.DeleteRangeRequest{Key: []byte(c.key)})
		if got := must.Get(s.RevisionThatFrees(1, 2500, math.MaxInt64)); (got == 0) != c.isKept {
			t.Errorf("%+v: the revision is %d", c, got)
		}
	}
}

// TestRecentDeletionStaysUndoable deletes keys amid random writes, and asks to free any amount.
func TestRecentDeletionStaysUndoable(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 100 {
		s := openMemory(t)
		churn := func() {
			for range rng.IntN(4) {
				key := fmt.Appendf(nil, "/coordd/locks/%d", rng.IntN(2))
				applyEach(s, []proto.Message{&pb.PutRequest{Key: key}, &pb.DeleteRangeRequest{Key: key}}[rng.IntN(2)])
			}
		}
		applyEach(s, &pb.PutRequest{Key: []byte("/app/a"), Value: make([]byte, 100)})
		churn()
		source := s.Revision()
		applyEach(s, &pb.DeleteRangeRequest{Key: []byte("/app/a")})
		churn()

		for free := int64(1); free <= s.TotalUsage().History; free += 10 {
			if revision := must.Get(s.RevisionThatFrees(free, 1<<20, math.MaxInt64)); revision > source {
				t.Fatalf("to free %d bytes: revision %d, but the undo needs %d", free, revision, source)
			}
		}
	}
}

func TestUndoOfOneDeletionKeepsTheOneBefore(t *testing.T) {
	s := openMemory(t)
	put := func(key string) { applyEach(s, &pb.PutRequest{Key: []byte(key), Value: make([]byte, 1000)}) }
	put("a")
	put("b")
	applyEach(s, &pb.DeleteRangeRequest{Key: []byte("a")})
	source := s.Revision()
	applyEach(s, &pb.DeleteRangeRequest{Key: []byte("b")})
	put("b")
	put("b")

	if got := must.Get(s.RevisionThatFrees(1<<20, 500, source)); got >= source {
		t.Errorf("the revision is %d, but the first deletion is at %d", got, source)
	}
}

func TestRevisionThatFreesExists(t *testing.T) {
	s := openMemory(t)
	applyEach(s, &pb.PutRequest{Key: []byte("a")}, &pb.PutRequest{Key: []byte("a")})
	if got := must.Get(s.RevisionThatFrees(1, 0, math.MaxInt64)); got != s.Revision() {
		t.Errorf("the revision is %d, want the current one, %d", got, s.Revision())
	}
}

func TestEarlierUndoCountsWhileItIsRecent(t *testing.T) {
	file := backend.NewMemory()
	s := must.Get(kvcore.Open(file, kvcore.Defaults()))
	undo := func(source int64) {
		r := must.Get(coordpb.OnBehalf("", 0, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1000)}))
		r.UndoSource = source
		applyEach(s, r)
	}
	undo(1)
	for i, want := range []int64{1, 1, 2} {
		undo(2)
		must.Get(s.Flush())
		s = must.Get(kvcore.Open(file, kvcore.Defaults()))
		if got := s.RecentUndoSource(2500); got != want {
			t.Errorf("after %d writes of the second undo, the source is %d, want %d", i+1, got, want)
		}
	}
}

func TestUndoIsRememberedOutsideTheChain(t *testing.T) {
	const source = 3
	file := backend.NewMemory()
	s, other := must.Get(kvcore.Open(file, kvcore.Defaults())), openMemory(t)
	put := func(key string) *pb.PutRequest { return &pb.PutRequest{Key: []byte(key), Value: make([]byte, 1000)} }
	for _, store := range []*kvcore.Store{s, other} {
		applyEach(store, put("a"), put("b"), &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")})
		for _, key := range []string{"a", "b"} {
			undo := must.Get(coordpb.OnBehalf("", 0, put(key)))
			if store == s { // an earlier release ignores the field
				undo.UndoSource = source
			}
			applyEach(store, undo)
		}
	}
	if ours, theirs := s.LastLink(), other.LastLink(); ours != theirs || ours.Chain == 0 {
		t.Errorf("the chain is %v, and %v without the mark of an undo", ours, theirs)
	}

	must.Get(s.Flush())
	s = must.Get(kvcore.Open(file, kvcore.Defaults()))
	if got := s.RecentUndoSource(500); got != source {
		t.Errorf("after a restart, the source is %d", got)
	}

	ineffective := must.Get(coordpb.OnBehalf("", 0, &pb.TxnRequest{}))
	ineffective.UndoSource = source
	applyEach(s, put("c"), ineffective)
	if s.RecentUndoSource(500) != 0 {
		t.Error("the undo is still recent after another put")
	}
}

func TestDeletionOfManyKeysIsNotCompactedForItsMemory(t *testing.T) {
	s := openMemory(t)
	for i := range 1000 {
		applyEach(s, &pb.PutRequest{Key: fmt.Appendf(nil, "k%d", i)})
	}
	if revision := s.RevisionThatLimitsMemory(1000, 0); revision != 0 {
		t.Errorf("current keys are compacted at revision %d", revision)
	}

	source := s.Revision()
	applyEach(s, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	if revision := s.RevisionThatLimitsMemory(1000, 0); revision != source {
		t.Errorf("deleted keys are compacted at revision %d, want %d", revision, source)
	}
}

func TestCompactionOutpacesWrites(t *testing.T) {
	const writesPerStep = 100
	s := openMemory(t)
	write := func(puts int) {
		for range puts {
			applyEach(s, &pb.PutRequest{Key: []byte("k")})
		}
	}
	write(20 * writesPerStep)
	applyEach(s, &pb.CompactionRequest{Revision: s.Revision()})

	removed := 0
	for removed == 0 {
		removed, _ = s.CompactStep(10)
	}
	for more := true; more; {
		write(writesPerStep)
		if removed, more = s.CompactStep(10); more && removed <= writesPerStep {
			t.Fatalf("a step removes %d records after %d writes", removed, writesPerStep)
		}
	}
}

func TestBusiestPrefix(t *testing.T) {
	for overwritten, want := range map[string]string{
		"":                                "",
		"/a/x /b/x /b/y /c/x":             "/b/",
		"/a/b/1/x /a/b/2/x /a/b/3/x /a/c": "/a/b/",
		"counter counter /a/x":            "",
		"a/x a/y counter":                 "a/",
	} {
		s := openMemory(t)
		applyEach(s, &pb.PutRequest{Key: []byte("/large/x"), Value: make([]byte, 10_000)})
		for key := range strings.FieldsSeq(overwritten) {
			applyEach(s, &pb.PutRequest{Key: []byte(key)}, &pb.PutRequest{Key: []byte(key)})
		}
		if got := s.BusiestPrefix(); string(got) != want {
			t.Errorf("%q: the busiest prefix is %q, want %q", overwritten, got, want)
		}
	}
}
