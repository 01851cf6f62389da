package maintenance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// replicas are the stores of a cluster that all apply one log; the leader is member 1.
type replicas struct {
	*fakeNode
	stores []*kvcore.Store // of members 1, 2, …
	silent map[uint64]bool // members that do not answer
	behind map[uint64]bool // members that apply nothing
	missed map[uint64][][]proto.Message
	asked  int
}

func (r *replicas) Propose(_ context.Context, req proto.Message) (proto.Message, error) {
	r.entry(req)
	return nil, nil
}

// entry applies an entry on all members except those that lag.
func (r *replicas) entry(reqs ...proto.Message) {
	for i, s := range r.stores {
		id := uint64(i + 1)
		r.missed[id] = append(r.missed[id], reqs)
		if r.behind[id] {
			continue
		}
		for _, reqs := range r.missed[id] {
			index, _ := s.Applied()
			s.Apply(index+1, 1, reqs)
		}
		r.missed[id] = nil
	}
}

func (r *replicas) put(key string) { r.entry(&pb.PutRequest{Key: []byte(key)}) }

// misapply makes the given members apply other requests than the rest.
func (r *replicas) misapply(members ...uint64) {
	for i, s := range r.stores {
		index, _ := s.Applied()
		key := []byte("right")
		if id := uint64(i + 1); slices.Contains(members, id) {
			key = fmt.Append(nil, "wrong of ", id)
		}
		s.Apply(index+1, 1, []proto.Message{&pb.PutRequest{Key: key}})
	}
}

func (r *replicas) Link(_ context.Context, member, index uint64) (kvcore.Link, error) {
	r.asked++
	if r.silent[member] {
		return kvcore.Link{}, errors.New("unreachable")
	}
	return r.stores[member-1].LinkAt(index)
}

func newReplicas(t *testing.T, n int) (*replicas, *Comparer, *bytes.Buffer) {
	t.Helper()
	r := &replicas{fakeNode: newNode(t), silent: map[uint64]bool{}, behind: map[uint64]bool{}, missed: map[uint64][][]proto.Message{}}
	r.stores = []*kvcore.Store{r.store}
	for len(r.stores) < n {
		r.stores = append(r.stores, newStore(t))
	}
	for _, s := range r.stores {
		bootstrap(t, s, n)
	}
	for i := range 10 {
		r.put(fmt.Sprint(i))
	}
	var log bytes.Buffer
	return r, &Comparer{Member: NewMember(r, r.store, slog.New(slog.NewTextHandler(&log, nil))), Link: r.Link, Chain: 5 * time.Second}, &log
}

func (c *Comparer) mustCheck(t *testing.T) {
	t.Helper()
	if err := c.checkChain(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestWhoseChainIsWrong(t *testing.T) {
	for name, c := range map[string]struct {
		members int
		wrong   []uint64
		silent  []uint64
		checks  int // until the alarm is raised
		want    []uint64
	}{
		"no member's":                   {members: 3, checks: 5},
		"the only member's":             {members: 1, wrong: []uint64{1}, checks: 5},
		"a follower's":                  {3, []uint64{2}, nil, 1, []uint64{2}},
		"the learner's":                 {3, []uint64{3}, nil, 1, []uint64{3}},
		"the leader's":                  {3, []uint64{1}, nil, 1, []uint64{1}},
		"two of five, the leader's too": {5, []uint64{1, 4}, nil, 1, []uint64{1, 4}},
		"one of two: undecidable":       {2, []uint64{2}, nil, 1, []uint64{0}},
		"all of three":                  {3, []uint64{1, 2, 3}, nil, 1, []uint64{0}},
		"one of three, one silent":      {3, []uint64{2}, []uint64{3}, maxMisses, []uint64{0}},
		"one of five, one silent":       {5, []uint64{2}, []uint64{3}, 1, []uint64{2}},
		"a silent member's":             {3, []uint64{2}, []uint64{2}, 5, nil},
	} {
		t.Run(name, func(t *testing.T) {
			r, d, _ := newReplicas(t, c.members)
			for _, id := range c.silent {
				r.silent[id] = true
			}
			d.mustCheck(t)
			if got := alarmsOf(r.store, pb.AlarmType_CORRUPT); got != nil {
				t.Fatalf("alarms for %v before any difference", got)
			}
			r.misapply(c.wrong...)
			for i := range c.checks {
				if got := alarmsOf(r.store, pb.AlarmType_CORRUPT); got != nil {
					t.Errorf("after %d checks: alarms for %v, want none yet", i, got)
				}
				r.put("more")
				d.mustCheck(t)
			}
			for range 2 { // an alarm that is already raised is not raised again
				if got := alarmsOf(r.store, pb.AlarmType_CORRUPT); !slices.Equal(got, c.want) {
					t.Errorf("alarms for %v, want %v", got, c.want)
				}
				d.mustCheck(t)
			}
			if found := d.different.Load() > 0; found != (c.want != nil) {
				t.Errorf("%d comparisons found a difference", d.different.Load())
			}
		})
	}
}

// TestMemberIsComparedWhenItIsBack checks that a member that lagged or restarted is compared later,
// however old the difference is.
func TestMemberIsComparedWhenItIsBack(t *testing.T) {
	r, d, _ := newReplicas(t, 3)
	r.misapply(3)
	r.behind[3] = true
	for range 5 {
		r.put("while it lags")
		d.mustCheck(t)
	}
	if got, agreed := alarmsOf(r.store, pb.AlarmType_CORRUPT), d.agreed.Load(); got != nil || agreed != 0 {
		t.Fatalf("while member 3 lags: alarms for %v, agreed at entry %d; want none", got, agreed)
	}
	r.behind[3] = false
	r.put("it has caught up")
	d.mustCheck(t)
	if got := alarmsOf(r.store, pb.AlarmType_CORRUPT); !slices.Equal(got, []uint64{3}) {
		t.Errorf("alarms for %v, want only the misapplying member", got)
	}
}

// TestVerdictWaitsForAnswers checks that the result waits for a third member, whose response
// decides which member is right.
func TestVerdictWaitsForAnswers(t *testing.T) {
	r, d, _ := newReplicas(t, 3)
	r.misapply(2)
	r.silent[3] = true
	for range maxMisses - 1 {
		d.mustCheck(t)
	}
	r.silent[3] = false
	d.mustCheck(t)
	if got := alarmsOf(r.store, pb.AlarmType_CORRUPT); !slices.Equal(got, []uint64{2}) {
		t.Errorf("alarms for %v, want only the misapplying member", got)
	}
}

// TestFirstDifferenceIsFound checks that the log names the first entry at which the members differ.
func TestFirstDifferenceIsFound(t *testing.T) {
	for _, before := range []int{0, 1, 2, 99, 1000} {
		for _, after := range []int{0, 1, 2, 500} {
			r, d, log := newReplicas(t, 3)
			for range before {
				r.put("before")
			}
			r.misapply(2)
			want, _ := r.stores[0].Applied()
			for range after {
				r.put("after")
			}
			d.mustCheck(t)
			if says := fmt.Sprintf("first_difference_of_2=%d ", want); !bytes.Contains(log.Bytes(), []byte(says)) {
				t.Errorf("%d entries before and %d after the difference: log %s, want %s", before, after, log, says)
			}
		}
	}
}

// TestFirstDifferenceIsForgotten checks the log if the difference is older than the chains that the
// members remember.
func TestFirstDifferenceIsForgotten(t *testing.T) {
	r, d, log := newReplicas(t, 3)
	r.misapply(2)
	for range 70_000 {
		r.put("after")
	}
	first, err := r.stores[0].LinkAt(70_000)
	d.mustCheck(t)
	if says := fmt.Sprintf("first_difference_of_2=\"%d or before\"", first.First); err != nil || !bytes.Contains(log.Bytes(), []byte(says)) {
		t.Errorf("log %s, %v; want %s", log, err, says)
	}
}

// TestStoresWithoutChain checks that a store without a chain, and members without one, are not
// compared.
func TestStoresWithoutChain(t *testing.T) {
	r, d, _ := newReplicas(t, 3)
	b := backend.NewMemory()
	if err := b.Commit(b.Begin(20, 1)); err != nil {
		t.Fatal(err)
	}
	s, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	d.Store = s
	d.mustCheck(t)
	if r.asked != 0 || d.agreed.Load() != 0 {
		t.Errorf("%d requests to members, agreed at entry %d; want none", r.asked, d.agreed.Load())
	}
}

func TestWhenChainsAreCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, d, _ := newReplicas(t, 3)
		start(t, d.Run)
		for round, asked := range []int{2, 2, 4} { // not again while nothing is applied
			time.Sleep(5*time.Second + time.Millisecond)
			synctest.Wait()
			if r.asked != asked {
				t.Errorf("round %d: %d requests to members, want %d", round, r.asked, asked)
			}
			if index, _ := d.Store.Applied(); d.agreed.Load() != index {
				t.Errorf("round %d: agreed at entry %d, but applied entry %d", round, d.agreed.Load(), index)
			}
			if round == 1 {
				r.put("more")
			}
		}
	})
}
