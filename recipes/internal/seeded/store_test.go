package seeded

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/kvtest"
)

// store is the true store: what the cluster has committed.
type store struct {
	*kvtest.Model
	commits   []commit // by revision
	compacted int64
	lastLease int64
	deadlines map[int64]time.Time // by lease
	removed   map[keyID]bool      // what the operator has deleted
}

type commit struct {
	at     time.Time
	events int // length of Log after it
}

// keyID tells a key from earlier and later ones with its name.
type keyID struct {
	name    string
	created int64
}

// keys are the keys of one revision, by name.
type keys map[string]*mvccpb.KeyValue

// below returns the keys with a prefix, in no order.
func (k keys) below(prefix string) (found []*mvccpb.KeyValue) {
	for name, kv := range k {
		if strings.HasPrefix(name, prefix) {
			found = append(found, kv)
		}
	}
	return found
}

func newStore() *store {
	return &store{Model: kvtest.NewModel(), commits: make([]commit, 2), deadlines: map[int64]time.Time{}, removed: map[keyID]bool{}}
}

func (s *store) now() keys { return s.Now }

// copyAt returns the store of a member that has applied a revision, with the history up to that revision.
func (s *store) copyAt(revision int64) *kvtest.Model {
	m := kvtest.NewModel()
	m.Now, m.Revision = s.At(revision), revision
	m.Log = slices.Clip(s.Log[:s.commits[revision].events])
	return m
}

// events returns the events of a watch from one revision to another.
func (s *store) events(o kvcore.WatchOptions, first, last int64) []*mvccpb.Event {
	part := kvtest.Model{Log: s.Log[s.commits[first-1].events:s.commits[last].events]}
	return part.Events(o, first, last)
}

// firstSince returns the first revision, from the given one on, whose keys match; 0 if there is none.
func (s *store) firstSince(revision int64, match func(keys) bool) int64 {
	for ; revision <= s.Revision; revision++ {
		if match(s.At(revision)) {
			return revision
		}
	}
	return 0
}

// passes reports whether a transaction with the condition would succeed now.
func (s *store) passes(guard clientv3.Cmp) bool {
	return s.Apply(0, &pb.TxnRequest{Compare: []*pb.Compare{guard.GetCompare()}}).Response.(*pb.TxnResponse).Succeeded
}

func (s *store) hasLease(id clientv3.LeaseID) bool {
	_, ok := s.Leases[int64(id)]
	return ok
}

// commit applies a request to the true store. That is a step.
func (w *world) commit(by string, request proto.Message) (proto.Message, error) {
	s := w.store
	before := len(s.Log)
	result := s.Apply(w.term, request)
	if len(s.Log) > before {
		s.commits = append(s.commits, commit{time.Now(), len(s.Log)})
		w.noteChanges(by, s.Log[before:])
		for _, m := range w.members {
			w.after(m.lag, m.catchUp)
		}
		w.step()
	}
	switch {
	case errors.Is(result.Err, kvcore.ErrLeaseNotFound):
		return nil, rpctypes.ErrGRPCLeaseNotFound
	case result.Err != nil:
		w.fail("the store refuses a request of %s: %v: %v", by, result.Err, request)
	}
	return result.Response, result.Err
}

// noteChanges logs a commit, and remembers what the operator has taken from whom.
func (w *world) noteChanges(by string, events []*mvccpb.Event) {
	var text strings.Builder
	for _, e := range events {
		fmt.Fprintf(&text, " %s %s", e.Type, e.Kv.Key)
		if by != operator || e.Type != mvccpb.Event_DELETE {
			continue
		}
		w.store.removed[keyID{string(e.Kv.Key), e.PrevKv.CreateRevision}] = true
		if s := w.sessions[clientv3.LeaseID(e.PrevKv.Lease)]; s != nil {
			s.lastRemoval = w.store.Revision
		}
	}
	w.logf("revision %d by %s:%s", w.store.Revision, by, &text)
}

// renew starts the TTL of a lease again, after a grace. It returns the TTL, 0 if the lease is gone.
func (w *world) renew(id int64, grace time.Duration) (ttlSeconds int64) {
	ttlSeconds, ok := w.store.Leases[id]
	if !ok {
		return 0
	}
	left := time.Duration(ttlSeconds)*time.Second + grace
	w.store.deadlines[id] = time.Now().Add(left)
	time.AfterFunc(left, func() { w.inside(func() { w.expireIfDue(id) }) })
	return ttlSeconds
}

func (w *world) expireIfDue(id int64) {
	if w.leader != nil && w.store.hasLease(clientv3.LeaseID(id)) && !time.Now().Before(w.store.deadlines[id]) {
		_, _ = w.commit("expiry", &pb.LeaseRevokeRequest{ID: id}) // the lease exists
	}
}
