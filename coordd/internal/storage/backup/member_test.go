package backup

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

var quiet = slog.New(slog.DiscardHandler)

// member is a store with a log, which remembers its states.
type member struct {
	t         testing.TB
	cluster   uint64
	store     *kvcore.Store
	generator *kvtest.Generator
	now       time.Time
	log       []*raftpb.Entry // by index
	dropped   uint64          // entries up to this one are gone

	states map[int64]string // by time
	keys   map[int64]string // by revision
}

// newMember returns a member whose log has the seed as its ID, plus one.
func newMember(t testing.TB, seed uint64) *member {
	m := &member{
		t: t, cluster: 7, store: must.Get(kvcore.Open(backend.NewMemory(), kvcore.Options{})), log: make([]*raftpb.Entry, 2),
		generator: &kvtest.Generator{Rand: rand.New(rand.NewPCG(seed, 1)), Model: kvtest.NewModel(), Term: 1, FewCompactions: true},
		now:       time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), states: map[int64]string{}, keys: map[int64]string{},
	}
	must.Succeed(m.store.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}}, []*coordpb.Member{{Id: 1, LogId: seed + 1}}))
	m.put("first")
	return m
}

// apply applies one entry, a second after the last one.
func (m *member) apply(reqs ...proto.Message) {
	m.now = m.now.Add(time.Second)
	m.applyAt(m.now.UnixMilli(), reqs...)
}

func (m *member) applyAt(millis int64, reqs ...proto.Message) {
	data := coordpb.AppendHeader(nil, 1, 1, millis)
	for _, req := range reqs {
		data = append(data, must.Get(coordpb.EncodeCommand(req))...)
		m.generator.Model.Apply(1, req)
		found, _ := m.generator.Model.Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		m.keys[m.generator.Model.Revision] = fmt.Sprint(found.GetKvs())
	}
	e := &raftpb.Entry{Index: new(uint64(len(m.log))), Term: new(uint64(1)), Data: data}
	m.log = append(m.log, e)
	must.Succeed(raftnode.Replay(m.store, e))
	m.states[millis] = stateOf(m.store)
}

func (m *member) put(key string) { m.apply(&pb.PutRequest{Key: []byte(key), Value: []byte("v")}) }

// work applies entries with several random requests each.
func (m *member) work(entries int) {
	for range entries {
		reqs := make([]proto.Message, 1+m.generator.IntN(4))
		for i := range reqs {
			reqs[i] = m.generator.Command()
		}
		m.apply(reqs...)
	}
}

// dropLog makes the member forget all entries.
func (m *member) dropLog() { m.dropped = uint64(len(m.log) - 1) }

// restart makes the member forget the chains of earlier entries.
func (m *member) restart() {
	must.Get(m.store.Flush())
	m.store = must.Get(kvcore.Open(must.Get(kvtest.CrashMemory(m.store)), kvcore.Options{}))
}

func (m *member) feed(send func(*coordv1.FollowResponse) error) *Feed {
	return &Feed{
		Cluster: m.cluster, Store: m.store, Send: send,
		Entries: func(after, upTo uint64) ([]*raftpb.Entry, bool) { return m.log[after+1 : upTo+1], after >= m.dropped },
		Snapshot: func() (kvcore.Snapshot, error) {
			must.Get(m.store.Flush())
			return m.store.Snapshot()
		},
	}
}

func (m *member) confirm() (int64, error) { return m.now.UnixMilli(), nil }

// recording is a recorder that a member feeds.
type recording struct {
	*Recorder
	member *member
	feed   *Feed
}

func (m *member) start(r *Recorder, err error) (recording, error) {
	if err != nil {
		return recording{}, err
	}
	feed := m.feed(r.Add)
	return recording{r, m, feed}, feed.Start(r.Request())
}

func (m *member) record(d Dir) recording { return must.Get(m.start(d.Record(quiet))) }

func (r recording) end() error { return r.feed.EndFile(r.member.confirm) }

// files lets the member work, and saves that in several logs.
func (r recording) files(n int) {
	for range n {
		r.member.work(2)
		must.Succeed(r.feed.Continue())
		r.member.work(2)
		must.Succeed(r.end())
	}
}

func (r recording) base() { must.Get(r.member.start(r.ForBase(), nil)) }

func newDir() Dir { return Dir{disk.NewMemory(), "backup", rand.New(rand.NewPCG(1, 2)).Uint64} }

// openMemory is the Opener for the bases of a member.
var openMemory Opener = backend.RestoreMemory

func keysOf(s *kvcore.Store) string {
	return fmt.Sprint(must.Get(s.Range(context.Background(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})).GetKvs())
}

// stateOf describes a store. The chain covers all effects of the entries.
func stateOf(s *kvcore.Store) string {
	var out strings.Builder
	written, _ := s.TimeOf(s.Revision())
	fmt.Fprintln(&out, s.LastLink().Index, s.LastLink().Chain, must.Get(s.HashKV(0)), written, s.Auth().Users(), s.Auth().Revision(), keysOf(s))
	for _, id := range slices.Sorted(slices.Values(s.Leases().List())) {
		fmt.Fprintln(&out, id, slices.Sorted(slices.Values(s.Leases().Keys(id))))
	}
	return out.String()
}

// restored restores a moment, and compares it with the state that the member had.
func (m *member) restored(d Dir, at PointInTime) error {
	m.t.Helper()
	store, _, err := d.Restore(at, openMemory)
	if err != nil {
		return err
	}
	defer store.Close()
	got, want := stateOf(store), stateOf(m.store)
	if at.Revision != 0 {
		got, want = keysOf(store), m.keys[at.Revision]
		if store.Revision() != at.Revision {
			m.t.Fatalf("%v was restored as revision %d", at, store.Revision())
		}
	} else if !at.Time.IsZero() {
		want = ""
		for millis := at.Time.Truncate(time.Second).UnixMilli(); want == ""; millis -= 1000 {
			want = m.states[millis]
		}
	}
	if got != want && want != "" { // the model has no keys for a revision within a request
		m.t.Fatalf("%v was restored as\n%s\nbut was\n%s", at, got, want)
	}
	return nil
}

// checkRanges restores every revision and every second of the ranges, and returns their number.
func (m *member) checkRanges(d Dir) int {
	m.t.Helper()
	ranges := must.Get(d.List())
	for _, r := range ranges {
		for revision := r.FirstRevision; revision <= r.LastRevision; revision++ {
			must.Succeed(m.restored(d, PointInTime{Revision: revision}))
		}
		for at := r.FirstTime; !at.After(r.LastTime); at = at.Add(max(r.LastTime.Sub(r.FirstTime)/100, 500*time.Millisecond)) {
			must.Succeed(m.restored(d, PointInTime{Time: at}))
		}
	}
	return len(ranges)
}

func checkSound(t testing.TB, d Dir) {
	t.Helper()
	if _, problems, err := d.Verify(openMemory); err != nil || len(problems) > 0 {
		t.Fatalf("Verify: %v, %v", problems, err)
	}
}

func filesOf(d Dir) (files []file) {
	for _, s := range must.Get(d.scan()) {
		files = slices.Concat(files, s.bases, s.steps)
	}
	return files
}

func readFileOf(d Dir, f file) []byte {
	r := must.Get(d.FS.Open(f.path()))
	defer r.Close()
	data := make([]byte, must.Get(r.Size()))
	must.Get(r.ReadAt(data, 0))
	return data
}

func writeFileOf(d Dir, f file, data []byte) {
	_ = d.FS.Remove(f.path())
	w := must.Get(d.FS.Create(f.path()))
	must.Get(w.WriteAt(data, 0))
	must.Succeed(w.Close())
}
