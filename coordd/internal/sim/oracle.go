package sim

import (
	"cmp"
	"context"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// oracle is the log that the cluster has agreed on, and a simple model of the resulting
// state. The first member that applies an entry defines it. If another member applies a
// different entry at that index, or gets a different result, that is a violation.
type oracle struct {
	world   *world
	model   *kvtest.Model
	entries []applied        // from firstEntry on
	tags    map[string]int64 // revision of each tagged write
	refused map[string]bool  // tags whose clients were told that nothing was written
	ended   map[int64]ending // leases that have ended
	hashes  map[uint64]kvcore.Hash
	// promised says until when each lease must live at least, according to the answers to clients. The time is that of the
	// world's clock, reduced for machines with a fast clock.
	promised  map[int64]time.Duration
	written   map[int64]time.Duration // when each revision was first applied, by the world's clock
	histories map[string]string       // of each key, as the first member told it at the end
}

// applied is an entry with its results.
type applied struct {
	term    uint64
	digest  uint64 // of the requests
	chain   uint64 // chain over all entries up to this one
	results []kvcore.Result
}

// ending tells when and how a lease ended.
type ending struct {
	expired bool // false: revoked
	at      time.Duration
}

const (
	firstEntry = 2  // follows datadir.Beginning
	hashEvery  = 32 // number of entries between comparisons of the members' stores
)

func newOracle(w *world) *oracle {
	t := &oracle{
		world: w, model: kvtest.NewModel(), tags: map[string]int64{}, refused: map[string]bool{},
		ended: map[int64]ending{}, hashes: map[uint64]kvcore.Hash{}, promised: map[int64]time.Duration{},
		written: map[int64]time.Duration{}, histories: map[string]string{},
	}
	for _, m := range w.founders() {
		t.model.Members[m.Id] = m
	}
	return t
}

// last returns the index of the newest known entry.
func (t *oracle) last() uint64 { return firstEntry + uint64(len(t.entries)) - 1 }

// members returns the current members, as a joining member learns them.
func (t *oracle) members() (members []*coordpb.Member) {
	for _, id := range slices.Sorted(maps.Keys(t.model.Members)) {
		members = append(members, proto.CloneOf(t.model.Members[id]))
	}
	return members
}

// applied checks an entry that a member has applied.
func (t *oracle) applied(m *machine, index, term uint64, reqs []proto.Message, results []kvcore.Result) {
	w := t.world
	w.note("apply", m.id, index, term, uint64(len(reqs)))
	w.require(index <= t.last()+1, "member %d applies entry %d, but nobody has applied %d", m.id, index, t.last()+1)
	w.require(index <= t.last() || m.observing == nil, "observer %d applies entry %d before any member", m.id, index)
	link, err := m.store.LinkAt(index)
	w.require(err == nil, "member %d has no chain at entry %d: %v", m.id, index, err)
	got := applied{term, digest(reqs), link.Chain, results}
	if index == t.last()+1 {
		t.entries = append(t.entries, got)
		t.extend(term, reqs, results)
	} else {
		t.compare(m, index, got)
	}
	if index%hashEvery == 0 {
		t.compareHash(m, index)
	}
}

func (t *oracle) compare(m *machine, index uint64, got applied) {
	w, want := t.world, t.entries[index-firstEntry]
	w.require(got.term == want.term && got.digest == want.digest,
		"member %d applies another entry %d than others: of term %d, and theirs is of term %d", m.id, index, got.term, want.term)
	w.require(got.chain == want.chain, "member %d has the chain %x at entry %d, others %x", m.id, got.chain, index, want.chain)
	for i := range got.results {
		err := kvtest.Compare(got.results[i], want.results[i])
		w.require(err == nil, "member %d comes to another result of request %d in entry %d: %v", m.id, i, index, err)
	}
}

// extend applies a new entry to the model.
func (t *oracle) extend(term uint64, reqs []proto.Message, results []kvcore.Result) {
	for i, req := range reqs {
		if _, ok := req.(*coordv1.KeepRequest); ok {
			continue // the model has no policy for voters
		}
		from := len(t.model.Log)
		err := kvtest.Compare(results[i], t.model.Apply(term, req))
		t.world.require(err == nil, "%T in entry %d: %v", req, t.last(), err)
		for _, c := range t.model.Log[from:] {
			t.written[c.Kv.ModRevision] = t.world.now
			if c.Type == mvccpb.Event_PUT {
				t.tagged(c.Kv)
			}
		}
		t.endLeases(req, results[i])
		if f := t.world.fleet; f != nil {
			f.applied(req)
		}
	}
}

// tagged records a write. The same tag must not be written twice, or after its client was
// told that nothing was written.
func (t *oracle) tagged(kv *mvccpb.KeyValue) {
	tag := string(kv.Value)
	if !strings.HasPrefix(tag, "c") {
		return
	}
	rev, written := t.tags[tag]
	t.world.require(!written || rev == kv.ModRevision, "%s is written at revision %d and again at %d", tag, rev, kv.ModRevision)
	t.world.require(!t.refused[tag], "%s is written at revision %d, but its client was told that it is not", tag, kv.ModRevision)
	t.tags[tag] = kv.ModRevision
}

func (t *oracle) endLeases(req proto.Message, result kvcore.Result) {
	if result.Err != nil {
		return
	}
	switch r := req.(type) {
	case *pb.LeaseRevokeRequest:
		t.ended[r.ID] = ending{at: t.world.now}
	case *coordpb.LeaseExpireRequest:
		for _, id := range result.Response.(*coordpb.LeaseExpireResponse).Expired {
			t.ended[id] = ending{expired: true, at: t.world.now}
			t.world.require(t.promised[id] <= t.world.now, "lease %x ends %v too early", id, t.promised[id]-t.world.now)
		}
	}
}

func (t *oracle) compareHash(m *machine, index uint64) {
	got, err := m.store.HashKV(0)
	t.world.require(err == nil, "member %d has no hash at entry %d: %v", m.id, index, err)
	want, known := t.hashes[index]
	t.world.require(!known || got == want, "member %d holds something else after entry %d: hash %+v, others %+v", m.id, index, got, want)
	t.hashes[index] = got
}

// compareStore compares the whole store of a member with the model. The member must have
// applied everything.
func (t *oracle) compareStore(m *machine) {
	err := t.compareAt(m.store.Store, 0)
	t.world.require(err == nil, "member %d at the end: %v", m.id, err)
	t.compareTimes(m)
}

// compareAt compares a store with the keys that the model had at a revision, or with 0 with the whole model.
func (t *oracle) compareAt(store *kvcore.Store, rev int64) error {
	then := kvtest.Model{Now: t.model.At(rev), Revision: cmp.Or(rev, t.model.Revision)}
	got, err := store.Range(context.Background(), everything(false))
	err = kvtest.Compare(kvcore.Result{Response: got, Err: err}, kvcore.Result{Response: must.Get(then.Range(everything(false)))})
	if rev == 0 {
		err = errors.Join(err, kvtest.CompareState(store, t.model))
	}
	return err
}

func digest(reqs []proto.Message) uint64 {
	h := fnv.New64a()
	for _, r := range reqs {
		h.Write([]byte(r.ProtoReflect().Descriptor().FullName()))
		h.Write(must.Get(proto.MarshalOptions{Deterministic: true}.Marshal(r)))
	}
	return h.Sum64()
}

// promise records that a lease was granted or renewed by a request sent at the given time. The lease
// must live for its whole TTL after that time.
func (t *oracle) promise(id int64, ttlSeconds int64, sent time.Duration) {
	fastest := float64(time.Duration(ttlSeconds)*time.Second) / (1 + t.world.config.drift)
	until := sent + time.Duration(fastest) - time.Millisecond
	end := t.ended[id]
	t.world.require(!end.expired || end.at >= until, "lease %x was renewed at %v for %d s, but it had ended at %v", id, sent, ttlSeconds, end.at)
	t.promised[id] = max(t.promised[id], until)
}
