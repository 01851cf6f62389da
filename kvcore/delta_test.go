package kvcore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
)

// pair is a leader and a follower that sometimes misses log entries.
type pair struct {
	*rand.Rand
	t                *testing.T
	generator        *kvtest.Generator
	leader, follower *kvcore.Store
	index            uint64
	missed           [][]proto.Message // entries after the follower's applied index
}

func newPair(t *testing.T, seed uint64) *pair {
	random := rand.New(rand.NewPCG(seed, 2))
	p := &pair{Rand: random, t: t, generator: &kvtest.Generator{Rand: random, Model: kvtest.NewModel(), Term: 1}}
	open := func() *kvcore.Store {
		s, err := kvcore.Open(backend.NewMemory(), kvcore.Options{RecentEvents: random.IntN(2) * 1000, RecentBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	p.leader, p.follower = open(), open()
	t.Cleanup(func() { p.leader.Close(); p.follower.Close() })
	return p
}

// entry applies a random entry to the leader.
func (p *pair) entry() []proto.Message {
	var reqs []proto.Message
	for range p.IntN(5) {
		req := p.generator.Command()
		p.generator.Model.Apply(1, req)
		reqs = append(reqs, req)
	}
	p.index++
	p.leader.Apply(p.index, 1, reqs)
	p.disturb(p.leader)
	return reqs
}

// follow applies up to n of the missed entries to the follower.
func (p *pair) follow(n int) {
	applied, _ := p.follower.Applied()
	for range min(n, len(p.missed)) {
		applied++
		p.follower.Apply(applied, 1, p.missed[0])
		p.missed = p.missed[1:]
		p.disturb(p.follower)
	}
}

// disturb randomly compacts and flushes a store.
func (p *pair) disturb(s *kvcore.Store) {
	if p.IntN(2) == 0 {
		s.CompactStep(1 + p.IntN(20))
	}
	if p.IntN(4) == 0 {
		p.flush(s)
	}
}

func (p *pair) flush(s *kvcore.Store) {
	p.t.Helper()
	if _, err := s.Flush(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *pair) snapshot(s *kvcore.Store) kvcore.Snapshot {
	p.t.Helper()
	snapshot, err := s.Snapshot()
	if err != nil {
		p.t.Fatal(err)
	}
	return snapshot
}

func (p *pair) held() kvcore.Held {
	s := p.snapshot(p.follower)
	defer s.Close()
	return s.Held()
}

// delta returns the delta that the leader would send. ok is false if it would send a
// whole snapshot.
func (p *pair) delta(h kvcore.Held) (_ []byte, ok bool) {
	s := p.snapshot(p.leader)
	defer s.Close()
	d, ok := s.Delta(h)
	if !ok {
		return nil, false
	}
	var b bytes.Buffer
	if _, err := d.WriteTo(&b); err != nil {
		p.t.Fatal(err)
	}
	revisions := map[int64]bool{}
	err := backend.ReadDelta(bytes.NewReader(b.Bytes()), func(bucket backend.Bucket, key, _ []byte) error {
		if rev, _, err := kvcore.ParseRevision(key); bucket == backend.Key && err == nil {
			revisions[rev.Main] = true
		}
		return nil
	})
	if want := int(p.leader.Revision() - h.Revision); err != nil || len(revisions) != want {
		p.t.Errorf("the delta has %d revisions, %v; want %d", len(revisions), err, want)
	}
	return b.Bytes(), true
}

// equal compares everything that can be read from the two stores.
func (p *pair) equal() {
	p.t.Helper()
	want, err := p.leader.HashKV(0)
	if err != nil {
		p.t.Fatal(err)
	}
	if got, err := p.follower.HashKV(0); got != want || err != nil {
		p.t.Fatalf("the follower's hash is %+v, %v, want %+v", got, err, want)
	}
	for rev := max(1, p.leader.CompactRevision()); rev <= p.leader.Revision(); rev++ {
		r := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: rev}
		want, wantErr := p.leader.Range(p.t.Context(), r)
		got, err := p.follower.Range(p.t.Context(), r)
		if !proto.Equal(got, want) || err != nil || wantErr != nil {
			p.t.Fatalf("Range at revision %d = %v, %v\nwant %v, %v", rev, got, err, want, wantErr)
		}
	}
	if got, want := p.follower.Leases().List(), p.leader.Leases().List(); !slices.Equal(got, want) {
		p.t.Fatalf("leases %v, want %v", got, want)
	}
	for _, id := range p.leader.Leases().List() {
		gotLease, _ := p.follower.Leases().Lookup(id)
		wantLease, _ := p.leader.Leases().Lookup(id)
		if got, want := p.follower.Leases().Keys(id), p.leader.Leases().Keys(id); gotLease != wantLease || !slices.Equal(got, want) {
			p.t.Fatalf("lease %+v with %q, want %+v with %q", gotLease, got, wantLease, want)
		}
	}
	if got, want := p.follower.Members(), p.leader.Members(); !slices.EqualFunc(got, want, func(a, b *coordpb.Member) bool { return proto.Equal(a, b) }) {
		p.t.Fatalf("members %v, want %v", got, want)
	}
	for id := range uint64(61) {
		if got, want := p.follower.Removed(id), p.leader.Removed(id); got != want {
			p.t.Fatalf("member %d removed: %t, want %t", id, got, want)
		}
	}
	if got, want := p.follower.Alarms(), p.leader.Alarms(); !slices.EqualFunc(got, want, func(a, b *pb.AlarmMember) bool { return proto.Equal(a, b) }) {
		p.t.Fatalf("alarms %v, want %v", got, want)
	}
	if got, want := p.follower.Auth(), p.leader.Auth(); got.Enabled() != want.Enabled() || got.Revision() != want.Revision() ||
		!slices.Equal(got.Users(), want.Users()) || !slices.Equal(got.Roles(), want.Roles()) {
		p.t.Fatalf("users %q, roles %q, revision %d; want %q, %q, %d",
			got.Users(), got.Roles(), got.Revision(), want.Users(), want.Roles(), want.Revision())
	}
	index, term := p.follower.Applied()
	if wantIndex, wantTerm := p.leader.Applied(); index != wantIndex || term != wantTerm {
		p.t.Fatalf("Applied = %d, %d, want %d, %d", index, term, wantIndex, wantTerm)
	}
	got, gotErr := p.follower.LinkAt(index)
	wanted, wantErr := p.leader.LinkAt(index)
	if got.Chain != wanted.Chain || gotErr != nil || wantErr != nil {
		p.t.Fatalf("chain %x, %v, want %x, %v", got.Chain, gotErr, wanted.Chain, wantErr)
	}
}

// catchUp merges a delta into the follower, sometimes with crashes during the merge.
func (p *pair) catchUp(delta []byte) {
	p.t.Helper()
	if p.IntN(3) > 0 {
		if err := p.follower.Merge(bytes.NewReader(delta)); err != nil {
			p.t.Fatal(err)
		}
		return
	}
	before, _ := p.follower.Applied()
	b, err := kvtest.CrashMemory(p.follower)
	if err != nil {
		p.t.Fatal(err)
	}
	for commits := 0; ; commits++ {
		err := kvcore.MergeDelta(&kvtest.Failing{Backend: b, Commits: commits}, bytes.NewReader(delta))
		if err == nil {
			break
		}
		if !errors.Is(err, kvtest.ErrDisk) {
			p.t.Fatal(err)
		}
		if now, _ := b.Applied(); now > before {
			p.t.Fatalf("the applied index is %d before the merge is complete", now)
		}
	}
	if p.follower, err = kvcore.Open(b, kvcore.Defaults()); err != nil {
		p.t.Fatal(err)
	}
}

// restore restores the follower from a snapshot of the leader.
func (p *pair) restore() {
	p.t.Helper()
	s := p.snapshot(p.leader)
	defer s.Close()
	var stream bytes.Buffer
	if _, err := s.WriteTo(&stream); err != nil {
		p.t.Fatal(err)
	}
	b, err := backend.RestoreMemory(&stream)
	if err == nil {
		err = p.follower.Restore(b)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// TestFollowerWithDeltasIsLeader runs two stores that compact, flush and crash
// independently. The lagging one gets deltas from the other, and may advance after it has
// reported what it holds.
func TestFollowerWithDeltasIsLeader(t *testing.T) {
	testenv.Sequential(t)
	took := map[bool]int{}
	for seed := range testenv.Rounds[uint64](5, 30) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			p := newPair(t, seed)
			for range 40 {
				for range p.IntN(30) {
					p.missed = append(p.missed, p.entry())
				}
				p.follow(p.IntN(40))
				held := p.held()
				p.follow(p.IntN(10))
				p.flush(p.leader)
				delta, ok := p.delta(held)
				took[ok]++
				if index, _ := p.follower.Applied(); index == p.index {
					continue // Raft does not send a snapshot to an up-to-date follower
				}
				p.missed = nil
				if ok {
					p.catchUp(delta)
				} else {
					p.restore()
				}
				p.equal()
				p.follower.CompactStep(1 << 20)
				p.flush(p.follower)
				p.equal()
			}
		})
	}
	if took[true] == 0 || took[false] == 0 {
		t.Errorf("the test used %d deltas and %d snapshots, want some of both", took[true], took[false])
	}
}

func put(key, value string) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
}

// TestDeltaSchedulesCompaction checks that a follower also compacts what the leader
// compacted while the follower was away.
func TestDeltaSchedulesCompaction(t *testing.T) {
	p := newPair(t, 0)
	for i := range 100 {
		p.index++
		reqs := []proto.Message{put("k", fmt.Sprint(i))}
		p.leader.Apply(p.index, 1, reqs)
		p.follower.Apply(p.index, 1, reqs)
	}
	p.flush(p.follower)
	held := p.held()
	p.index++
	p.leader.Apply(p.index, 1, []proto.Message{&pb.CompactionRequest{Revision: held.Revision}, put("k", "new")})
	for more := true; more; _, more = p.leader.CompactStep(10) {
	}
	p.flush(p.leader)
	delta, ok := p.delta(held)
	if !ok {
		t.Fatal("there is no delta for a follower at the compact revision")
	}
	if err := p.follower.Merge(bytes.NewReader(delta)); err != nil {
		t.Fatal(err)
	}
	at, cancel := context.WithCancel(t.Context())
	if cancel(); p.follower.AwaitCompaction(at, held.Revision) == nil {
		t.Error("AwaitCompaction returned before the follower compacted")
	}
	for more := true; more; _, more = p.follower.CompactStep(10) {
	}
	p.flush(p.follower)
	p.equal()
	if _, got := p.follower.Size(); got > 300 {
		t.Errorf("%d bytes remain after the compaction of one key", got)
	}
}

func TestNoDelta(t *testing.T) {
	p := newPair(t, 0)
	if p.held().Digest != nil {
		t.Error("an empty store has a digest")
	}
	for i := range 10 {
		p.index++
		p.leader.Apply(p.index, 1, []proto.Message{put("k", fmt.Sprint(i))})
		p.follower.Apply(p.index, 1, []proto.Message{put("k", fmt.Sprint("other", i))})
	}
	p.flush(p.follower)
	p.flush(p.leader)
	held := p.held()
	for name, h := range map[string]kvcore.Held{
		"empty":           {},
		"no digest":       {Revision: 1},
		"another history": held,
		"ahead":           {Revision: 100, Digest: held.Digest},
		"largest number":  {Revision: 1<<63 - 1, Digest: held.Digest},
		"negative":        {Revision: -1, Digest: held.Digest},
	} {
		if _, ok := p.delta(h); ok {
			t.Errorf("%s: the leader made a delta", name)
		}
	}
}

// TestNoDeltaAcrossACompaction checks that a store needs a whole snapshot if it has
// missed a deletion whose tombstone is compacted, even if the leader still has the
// store's last revision.
func TestNoDeltaAcrossACompaction(t *testing.T) {
	p := newPair(t, 0)
	p.index++
	both := []proto.Message{put("deleted", "x"), put("kept", "x")}
	p.leader.Apply(p.index, 1, both)
	p.follower.Apply(p.index, 1, both)
	p.flush(p.follower)
	held := p.held()
	p.index++
	p.leader.Apply(p.index, 1, []proto.Message{&pb.DeleteRangeRequest{Key: []byte("deleted")}, put("new", "x"), &pb.CompactionRequest{Revision: held.Revision + 2}})
	for more := true; more; _, more = p.leader.CompactStep(10) {
	}
	p.flush(p.leader)
	if _, ok := p.delta(held); ok {
		t.Error("the leader made a delta, but the tombstone is compacted")
	}
}

// TestLargeDelta merges a delta of several batches, with an open cursor and unflushed
// entries.
func TestLargeDelta(t *testing.T) {
	testenv.Slow(t)
	p := newPair(t, 0)
	first := []proto.Message{put("first", "")}
	cs := &raftpb.ConfState{Voters: []uint64{1}, AutoLeave: new(false)}
	for _, s := range []*kvcore.Store{p.leader, p.follower} {
		if err := s.Bootstrap(1, 1, cs, nil); err != nil {
			t.Fatal(err)
		}
		s.Apply(2, 1, first)
		p.flush(s)
	}
	cursor := p.follower.Watch(kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1}, func() {})
	defer cursor.Close()
	const entries, puts = 60, 1000
	entry := func(i int) []proto.Message {
		reqs := make([]proto.Message, puts)
		for j := range reqs {
			reqs[j] = put(fmt.Sprintf("key/%d/%d", i, j), "value")
		}
		return reqs
	}
	for i := range entries {
		p.leader.Apply(uint64(3+i), 1, entry(i))
	}
	p.flush(p.leader)
	delta, ok := p.delta(p.held())
	if !ok {
		t.Fatal("the leader made no delta")
	}
	p.follower.Apply(3, 1, entry(0)) // not flushed, and also in the delta
	damaged := bytes.Clone(delta)
	damaged[len(damaged)/2] ^= 1
	if err := p.follower.Merge(bytes.NewReader(damaged)); !errors.Is(err, backend.ErrDamaged) {
		t.Fatalf("Merge of a damaged delta: %v, want ErrDamaged", err)
	}
	if err := p.follower.Merge(bytes.NewReader(delta)); err != nil {
		t.Fatal(err)
	}
	p.flush(p.follower)
	hash, err := p.leader.HashKV(0)
	if got, err2 := p.follower.HashKV(0); got != hash || err != nil || err2 != nil {
		t.Errorf("the follower's hash is %+v, want %+v", got, hash)
	}
	if got := p.follower.ConfState(); !proto.Equal(got, p.leader.ConfState()) {
		t.Errorf("the follower's configuration %v is not the leader's", got)
	}
	seen := 0
	for more := true; more; {
		events, again, err := cursor.Next(1000)
		if err != nil {
			t.Fatal(err)
		}
		seen, more = seen+len(events), again
	}
	if seen != 1+entries*puts {
		t.Errorf("the cursor returned %d events, want %d", seen, 1+entries*puts)
	}
}
