package maintenance

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// self is the ID of the member that a test runs.
const self = 1

// fakeNode is a member whose leadership the test controls. It applies each proposal at once, unless
// refuse returns an error.
type fakeNode struct {
	Node  // nil: tests that need another method define it
	store *kvcore.Store

	readIndex func(context.Context) error
	refuse    func(context.Context) error

	mu       sync.Mutex
	status   raftnode.Status
	lag      raftnode.Lag
	changed  chan struct{}
	proposed []proto.Message
}

// newNode returns the leader of term 1, with an empty store.
func newNode(t *testing.T) *fakeNode {
	t.Helper()
	accept := func(context.Context) error { return nil }
	return &fakeNode{
		store: newStore(t), changed: make(chan struct{}), readIndex: accept, refuse: accept,
		status: raftnode.Status{ID: self, Leader: self, Term: 1},
	}
}

func newStore(t *testing.T) *kvcore.Store {
	t.Helper()
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return store
}

func (n *fakeNode) member() Member { return NewMember(n, n.store, slog.New(slog.DiscardHandler)) }

// start runs a task for the rest of the test.
func start(t *testing.T, run func(context.Context)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

// change changes the node while tasks run. They see it as a change of the leader or the term.
func (n *fakeNode) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *fakeNode) lead(leader, term uint64) {
	n.change(func() { n.status.Leader, n.status.Term = leader, term })
}

func (n *fakeNode) Status() raftnode.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status
}

func (n *fakeNode) Lag() raftnode.Lag {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lag
}

func (n *fakeNode) Time() time.Time { return time.Now() }

func (n *fakeNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n *fakeNode) ReadIndex(ctx context.Context) error { return n.readIndex(ctx) }

func (n *fakeNode) Propose(ctx context.Context, req proto.Message) (proto.Message, error) {
	n.mu.Lock()
	n.proposed = append(n.proposed, req)
	n.mu.Unlock()
	if err := n.refuse(ctx); err != nil {
		return nil, err
	}
	return n.apply(req)
}

func (n *fakeNode) apply(req proto.Message) (proto.Message, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	index, _ := n.store.Applied()
	n.store.SetTime(time.Now().UnixMilli())
	r := n.store.Apply(index+1, n.status.Term, []proto.Message{req})[0]
	return r.Response, r.Err
}

func (n *fakeNode) mustApply(t *testing.T, req proto.Message) {
	t.Helper()
	if _, err := n.apply(req); err != nil {
		t.Fatal(err)
	}
}

// proposals returns the proposed requests of one type.
func proposals[Request proto.Message](n *fakeNode) (all []Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, req := range n.proposed {
		if req, ok := req.(Request); ok {
			all = append(all, req)
		}
	}
	return all
}

// alarmsOf returns the members for which the alarm is raised.
func alarmsOf(store *kvcore.Store, alarm pb.AlarmType) (members []uint64) {
	for _, a := range store.Alarms() {
		if a.Alarm == alarm {
			members = append(members, a.MemberID)
		}
	}
	return members
}

// failures returns a refuse that refuses the next n proposals.
func failures(n int, err error) func(context.Context) error {
	return func(context.Context) error {
		if n--; n >= 0 {
			return err
		}
		return nil
	}
}
