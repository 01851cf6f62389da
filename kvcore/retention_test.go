package kvcore_test

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordv1"
)

// agingStore is a store in a process with its own clock.
type agingStore struct {
	*kvcore.Store
	disk  backend.Backend
	clock time.Time
}

// keptOpen is a backend that outlives its store.
type keptOpen struct{ backend.Backend }

func (keptOpen) Close() error { return nil }

func newAgingStore(retentionSeconds uint32) *agingStore {
	s := &agingStore{disk: backend.NewMemory()}
	s.restart(time.Unix(1, 0))
	must.Succeed(s.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}}, nil))
	must.Succeed(s.InitRetention(retentionSeconds))
	return s
}

func (s *agingStore) restart(clock time.Time) {
	s.Store, s.clock = must.Get(kvcore.Open(keptOpen{s.disk}, kvcore.Defaults())), clock
}

func (s *agingStore) apply(r proto.Message) {
	index, _ := s.Applied()
	s.Apply(index+1, 1, []proto.Message{r})
}

func (s *agingStore) put() { s.apply(&pb.PutRequest{Key: []byte("k")}) }

// after lets time pass, and returns what has expired.
func (s *agingStore) after(d time.Duration) int64 {
	s.clock = s.clock.Add(d)
	return s.AgeHistory(func() time.Time { return s.clock })
}

// TestNothingExpiresWithinTheRetention restarts a store with any clock, gives its entries any time, and changes the retention.
func TestNothingExpiresWithinTheRetention(t *testing.T) {
	testenv.Sequential(t)
	random, s := rand.New(rand.NewPCG(1, 2)), newAgingStore(1000)
	var now time.Duration
	written, expiries := map[int64]time.Duration{}, 0
	for range 20_000 {
		switch n := random.IntN(200); {
		case n == 0:
			must.Get(s.Flush())
			s.restart(time.Unix(1+random.Int64N(1<<31), 0))
		case n == 1:
			s.apply(&coordv1.SetRetentionRequest{Seconds: new(random.Uint32N(4) * 500)})
		case n < 100:
			s.SetTime(random.Int64N(1 << 41))
			s.put()
			written[s.Revision()] = now
		}
		passed := time.Duration(random.Int64N(int64(5 * time.Second)))
		now += passed
		if expired := s.after(passed); expired > 0 {
			if age := now - written[expired]; s.Retention() == 0 || age < s.Retention() {
				t.Fatalf("revision %d has expired after %v, with a retention of %v", expired, age, s.Retention())
			}
			expiries++
			s.apply(&pb.CompactionRequest{Revision: expired})
		}
	}
	if expiries < 100 {
		t.Errorf("history expired only %d times", expiries)
	}
}

// TestHistoryExpiresDespiteRestarts: no process lives as long as the retention.
func TestHistoryExpiresDespiteRestarts(t *testing.T) {
	s := newAgingStore(24 * 60 * 60)
	s.put()
	for hour := 1; hour <= 25; hour++ {
		expired := s.after(0)
		for range 60 {
			expired = s.after(time.Minute)
		}
		if (expired == 2) != (hour >= 24) {
			t.Fatalf("after %d hours, revision %d has expired", hour, expired)
		}
		must.Get(s.Flush())
		s.restart(s.clock)
	}
}

// TestAgesOfASnapshot: a member takes the sender's ages. It does not add the time before the snapshot to them, and its chain
// stays that of the others.
func TestAgesOfASnapshot(t *testing.T) {
	sender, receiver := newAgingStore(100), newAgingStore(100)
	receiver.after(0)
	sender.put()
	sender.after(0)
	sender.after(60 * time.Second)
	must.Get(sender.Flush())
	snapshot := must.Get(sender.Snapshot())
	defer snapshot.Close()
	var delta bytes.Buffer
	must.Get(snapshot.All().WriteTo(&delta))
	must.Succeed(receiver.Merge(bytes.NewReader(delta.Bytes())))
	if early, due := receiver.after(time.Hour), receiver.after(40*time.Second); early != 0 || due != 2 {
		t.Errorf("expired at once: %d, and after the rest of the retention: %d; want 0 and 2", early, due)
	}
	sender.put()
	receiver.put()
	if sender.LastLink().Chain != receiver.LastLink().Chain {
		t.Error("the ages have changed the chain")
	}
}

// TestRetentionOfABackup: a restored store keeps its history for a whole retention. One for etcd has no retention.
func TestRetentionOfABackup(t *testing.T) {
	s := newAgingStore(100)
	s.put()
	s.after(0)
	s.after(time.Hour)
	must.Get(s.Flush())
	must.Succeed(kvcore.Rebase(s.disk, kvcore.Origin{Index: 1, Term: 1, ConfState: s.ConfState()}))
	s.restart(s.clock)
	if first, early, due := s.after(0), s.after(99*time.Second), s.after(time.Second); first != 0 || early != 0 || due != 2 {
		t.Errorf("expired after a restore: %d, %d and %d; want 0, 0 and 2", first, early, due)
	}
	must.Succeed(kvcore.MarkRelease(s.disk, kvcore.Etcd36))
	if s.restart(s.clock); s.Retention() != 0 {
		t.Errorf("a store for etcd has a retention of %v", s.Retention())
	}
}

// TestRetentionCountsAnewAfterOff: the history that exists when a retention is turned on stays that long.
func TestRetentionCountsAnewAfterOff(t *testing.T) {
	for name, whileOff := range map[string]func(*agingStore){
		"an hour":  func(s *agingStore) { s.after(time.Hour) },
		"a moment": func(*agingStore) {},
		"a restart": func(s *agingStore) {
			must.Get(s.Flush())
			s.restart(s.clock)
		},
	} {
		s := newAgingStore(100)
		s.put()
		s.after(0)
		s.after(99 * time.Second)
		s.apply(&coordv1.SetRetentionRequest{})
		whileOff(s)
		s.apply(&coordv1.SetRetentionRequest{Seconds: new(uint32(100))})
		if first, early := s.after(0), s.after(99*time.Second); first != 0 || early != 0 {
			t.Errorf("off for %s: revisions %d and %d have expired, want none", name, first, early)
		}
	}
}

// TestChainOfARetention: all members of format 3 must compute this chain, whatever ages they have.
func TestChainOfARetention(t *testing.T) {
	s := newAgingStore(100)
	s.put()
	s.after(0)
	s.apply(&coordv1.SetRetentionRequest{})
	s.apply(&coordv1.SetRetentionRequest{Seconds: new(uint32(100))})
	index, _ := s.Applied()
	const want uint64 = 0x92419294a9b12996
	if got := must.Get(s.LinkAt(index)).Chain; got != want {
		t.Errorf("the chain is %#x, want %#x", got, want)
	}
}
