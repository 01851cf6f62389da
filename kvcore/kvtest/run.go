package kvtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// Run applies random operations to a store, and compares the store with a model and a
// twin. The twin never compacts physically or crashes, and flushes only to send a
// snapshot. It gets its requests as another member does: decoded from the log.
type Run struct {
	Generator
	// Tamper, if set, changes the store's responses, to test the comparison.
	Tamper func(response proto.Message)

	store, twin *kvcore.Store
	path        string   // of the store's file; "": it is in memory
	disk        *Failing // backend of store
	durable     uint64   // index of the last flush
	calm        bool     // crashes and snapshots are rare, and much stays in memory
	options     kvcore.Options
	log         []logged
	cursors     []*watch
}

// logged is a log entry with the model's results.
type logged struct {
	index, term uint64
	reqs        []proto.Message
	want        []kvcore.Result
	confState   *raftpb.ConfState // after a configuration change; nil for ordinary entries
}

// watch is a cursor with its progress.
type watch struct {
	*kvcore.Cursor
	options kvcore.WatchOptions
	next    int64 // first revision not returned yet
	early   bool  // opened below the compact revision
	ready   bool
	slow    bool // reads one revision at a time
}

// NewRun returns a run whose store is a new file at path, or in memory if path is empty. It panics if it cannot create that.
func NewRun(seed uint64, path string) *Run {
	r := &Run{Generator: Generator{Rand: rand.New(rand.NewPCG(seed, 0)), Model: NewModel(), Term: 1}, path: path}
	// Some runs keep almost nothing in memory, so that most reads use the backend.
	r.options = kvcore.Options{RecentEvents: r.IntN(2) * 1000, RecentBytes: 1 << 20, SpareBytes: 8 << 10}
	r.calm = r.IntN(3) == 0
	r.open(backend.NewMemory())
	r.twin = must.Get(kvcore.Open(backend.NewMemory(), kvcore.Defaults()))
	return r
}

// open opens the store on its file, or on memory if it has none.
func (r *Run) open(memory backend.Backend) {
	r.disk = &Failing{memory, math.MaxInt}
	if r.path != "" {
		r.disk.Backend = must.Get(backend.OpenBolt(r.path))
	}
	r.store = must.Get(kvcore.Open(r.disk, r.options))
}

// Close closes both stores.
func (r *Run) Close() error { return errors.Join(r.store.Close(), r.twin.Close()) }

// Commands applies n random commands, with flushes, compactions, watches, reads and
// crashes in between. It returns the first difference between the store and the model.
func (r *Run) Commands(n int) error {
	r.FewCompactions = r.IntN(2) == 0
	err := must.Catch(func() {
		for done := 0; done < n; r.disturb() {
			r.Term += uint64(r.IntN(40) / 39)
			e := r.generate()
			r.apply(e)
			done += len(e.reqs)
		}
		for rev := max(1, r.Model.Compact); rev <= r.Model.Revision; rev++ {
			r.compareRange(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: rev})
		}
		for _, w := range slices.Backward(r.cursors) {
			r.pull(w)
		}
		r.compareHash(0)
		r.compareState()
	})
	if err != nil {
		return fmt.Errorf("after %d entries: %w", len(r.log), err)
	}
	return nil
}

// generate draws the next entry, and applies it to the model and the twin.
func (r *Run) generate() logged {
	var e logged
	if r.IntN(30) == 0 {
		r.add(&e, r.change())
		e.confState = r.Model.ConfState()
	} else {
		for range r.IntN(6) {
			r.add(&e, r.Command())
		}
	}
	return r.commit(e)
}

// add adds a request to an entry and applies it to the model.
func (r *Run) add(e *logged, req proto.Message) {
	e.reqs, e.want = append(e.reqs, req), append(e.want, r.Model.Apply(r.Term, req))
}

// commit appends an entry to the log, and applies it to the twin.
func (r *Run) commit(e logged) logged {
	e.index, e.term = uint64(len(r.log)+1), r.Term
	r.log = append(r.log, e)
	e.applyTo(r.twin, must.Get(coordpb.DecodeBatch(must.Get(coordpb.AppendBatch(nil, 1, 1, e.reqs)))))
	return e
}

// applyTo applies the entry with these requests as raftnode does.
func (e logged) applyTo(s *kvcore.Store, reqs []proto.Message) []kvcore.Result {
	if e.confState == nil {
		return s.Apply(e.index, e.term, reqs)
	}
	if err := s.CheckMembership(e.index, reqs[0]); err != nil {
		s.Apply(e.index, e.term, nil)
		return []kvcore.Result{{Err: err}}
	}
	return []kvcore.Result{{Response: s.ApplyMembership(e.index, e.term, reqs[0], e.confState)}}
}

// apply applies an entry to the store. It compares the results with the model's, and the chain with the twin's.
func (r *Run) apply(e logged) {
	for i, got := range e.applyTo(r.store, e.reqs) {
		r.compareResult(e.reqs[i], got, e.want[i])
	}
	r.compareChain(e.index)
}

func (r *Run) compareResult(req proto.Message, got, want kvcore.Result) {
	if r.Tamper != nil && got.Err == nil {
		r.Tamper(got.Response)
	}
	err := Compare(got, want)
	require(err == nil, "%T %v: %w", req, req, err)
}

func (r *Run) compareChain(index uint64) {
	same(must.Get(r.store.LinkAt(index)).Chain, must.Get(r.twin.LinkAt(index)).Chain, "chain at %d, against the twin", index)
}

func (r *Run) compareState() { must.Succeed(CompareState(r.store, r.Model)) }

func (r *Run) flush() { r.durable = must.Get(r.store.Flush()) }

func (r *Run) compareRange(req *pb.RangeRequest) {
	var got, want kvcore.Result
	got.Response, got.Err = r.store.Range(context.Background(), req)
	want.Response, want.Err = r.Model.Range(req)
	r.compareResult(req, got, want)
}

func (r *Run) compareHash(rev int64) {
	got, err := r.store.HashKV(rev)
	want, wantErr := r.twin.HashKV(rev)
	require(got == want && errors.Is(err, wantErr), "hash at %d: %+v, %v, and of the twin %+v, %v", rev, got, err, want, wantErr)
}

// disturb does one random operation other than a command.
func (r *Run) disturb() {
	upsets := 1
	if r.calm && r.IntN(20) > 0 {
		upsets = 0
	}
	draw(&r.Generator, []weighted[func()]{
		{20, r.flush},
		{40, func() { r.store.CompactStep(1 + r.IntN(8)) }},
		{30, func() { r.openWatch(r.watch()) }},
		{60 * min(len(r.cursors), 1), func() { r.pull(oneOf(&r.Generator, r.cursors...)) }},
		{30, func() { r.compareRange(r.Range()) }},
		{3, func() { r.compareHash(r.revision()) }},
		{3, r.compareState},
		{11 - 9*upsets, r.compareHistory},
		{3 * upsets, r.restart},
		{3 * upsets, r.crashInFlush},
		{2 * upsets, r.install},
		{r.compactions(upsets), r.compactAll},
	})()
}

// compactAll deletes a range, compacts all earlier revisions physically, and crashes.
func (r *Run) compactAll() {
	var e logged
	r.add(&e, r.deleteRange())
	r.add(&e, &pb.CompactionRequest{Revision: r.Model.Revision})
	r.apply(r.commit(e))
	for more := true; more; _, more = r.store.CompactStep(100) {
	}
	r.flush()
	r.restart()
}

// crashInFlush crashes the store before or after the commit of a flush.
func (r *Run) crashInFlush() {
	r.disk.Commits = r.IntN(2)
	if durable, err := r.store.Flush(); !errors.Is(err, ErrDisk) {
		r.durable = must.Get(durable, err)
	}
	r.restart()
}

// restart crashes the store, opens it again and applies the rest of the log again, which
// must give the same results. Watches continue where they were.
func (r *Run) restart() {
	if r.path == "" {
		r.open(must.Get(CrashMemory(r.store)))
	} else {
		must.Succeed(r.store.Close())
		r.open(nil)
	}
	applied, _ := r.store.Applied()
	require(applied >= r.durable, "entry %d was flushed, but the store has only entry %d", r.durable, applied)
	for _, e := range r.log[applied:] {
		r.apply(e)
	}
	for _, w := range r.cursors {
		w.options.StartRevision = w.next
		r.openCursor(w)
	}
	r.compareState()
	r.compareHistory()
}

// install lets the store miss some entries and restores it from a snapshot of the twin. It is in memory from then on.
func (r *Run) install() {
	for range 1 + r.IntN(6) {
		r.generate()
	}
	r.durable = must.Get(r.twin.Flush())
	r.disk, r.path = &Failing{copyMemory(r.twin), math.MaxInt}, ""
	must.Succeed(r.store.Restore(r.disk))
	r.compareState()
	r.compareChain(r.durable)
}

// compareHistory opens a watch and compares all events since the last compaction.
func (r *Run) compareHistory() {
	o := kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: max(r.Model.Compact, 1)}
	if r.IntN(2) == 0 {
		o.Key, o.RangeEnd = r.key(), nil
	}
	w := r.openWatch(o)
	w.slow = true
	r.pull(w)
}

func (r *Run) openWatch(o kvcore.WatchOptions) *watch {
	w := &watch{options: o}
	r.cursors = append(r.cursors, w)
	r.openCursor(w)
	return w
}

func (r *Run) openCursor(w *watch) {
	w.next, w.ready = cmp.Or(w.options.StartRevision, r.Model.Revision+1), true
	w.early = w.next < r.Model.Compact
	w.Cursor = r.store.Watch(w.options, func() { w.ready = true })
}

// maxCalls limits the calls of Next. No watch needs as many to catch up.
const maxCalls = 1 << 14

// pull reads a cursor until it is caught up, and compares its events with the model's.
func (r *Run) pull(w *watch) {
	what := fmt.Sprintf("watch %+v from %d, compacted %d", w.options, w.next, r.Model.Compact)
	require(len(r.Model.Events(w.options, w.next, w.Revision())) == 0, "%s has events to return, but its progress is %d", what, w.Revision())
	for calls, more := 0, true; more; calls++ {
		require(calls <= maxCalls, "%s does not get beyond %d", what, w.Revision())
		budget := r.IntN(200)
		if w.slow {
			budget = 1
		}
		events, again, err := w.Next(budget)
		if errors.Is(err, kvcore.ErrCompacted) && w.next < r.Model.Compact {
			w.Close()
			r.cursors = slices.DeleteFunc(r.cursors, func(other *watch) bool { return other == w })
			return
		}
		require(err == nil, "%s: %w", what, err)
		require(!w.early, "%s is not refused", what)
		require(len(events) == 0 || w.ready, "%s was not notified of %v", what, events)
		want := r.Model.Events(w.options, w.next, w.Revision())
		equal := slices.EqualFunc(events, want, func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) })
		require(equal, "%s, up to %d: got %v\nwant %v", what, w.Revision(), events, want)
		w.next, more = max(w.next, w.Revision()+1), again
	}
	w.ready = false
	require(w.Revision() == r.Model.Revision, "%s is caught up at %d, want %d", what, w.Revision(), r.Model.Revision)
}
