package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
)

// cluster is the leader, member 1, and followers whose answers the test sets.
type cluster struct {
	*fakeNode
	sync.Mutex
	answers map[uint64]func(local kvcore.Hash) (kvcore.Hash, error)
	asked   int
}

func (c *cluster) HashOf(_ context.Context, member uint64, revision int64) (kvcore.Hash, error) {
	c.Lock()
	defer c.Unlock()
	c.asked++
	local, err := c.store.HashKV(revision)
	if err != nil {
		return local, err
	}
	return c.answers[member](local)
}

// set changes how a member answers.
func (c *cluster) set(member uint64, answer func(kvcore.Hash) (kvcore.Hash, error)) {
	c.Lock()
	defer c.Unlock()
	c.answers[member] = answer
}

// questions returns how often members were asked since the last call.
func (c *cluster) questions() (n int) {
	c.Lock()
	defer c.Unlock()
	n, c.asked = c.asked, 0
	return n
}

// bootstrap creates the members 1 to n. If there are more than two, the last one is a learner, which
// is compared like the others.
func bootstrap(t *testing.T, store *kvcore.Store, n int) {
	t.Helper()
	var members []*coordpb.Member
	for i := range n {
		members = append(members, &coordpb.Member{Id: uint64(i + 1), IsLearner: n > 2 && i == n-1})
	}
	if err := store.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{self}}, members); err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T, answers ...func(kvcore.Hash) (kvcore.Hash, error)) (*cluster, *Comparer) {
	t.Helper()
	c := &cluster{fakeNode: newNode(t), answers: map[uint64]func(kvcore.Hash) (kvcore.Hash, error){}}
	bootstrap(t, c.store, len(answers)+1)
	for i, answer := range answers {
		c.answers[uint64(i+2)] = answer
	}
	for i := range 10 {
		c.mustApply(t, &pb.PutRequest{Key: fmt.Append(nil, i)})
	}
	return c, &Comparer{Member: c.member(), HashKV: c.HashOf}
}

// These are answers of followers.
func same(local kvcore.Hash) (kvcore.Hash, error) { return local, nil }
func other(local kvcore.Hash) (kvcore.Hash, error) {
	local.Hash++
	return local, nil
}
func third(local kvcore.Hash) (kvcore.Hash, error) {
	local.Hash += 2
	return local, nil
}
func compactedElsewhere(local kvcore.Hash) (kvcore.Hash, error) {
	local.Hash, local.CompactRevision = local.Hash+1, local.CompactRevision+1
	return local, nil
}
func silent(kvcore.Hash) (kvcore.Hash, error) { return kvcore.Hash{}, errors.New("unreachable") }

func TestWhichMembersAreWrong(t *testing.T) {
	type answers = []func(kvcore.Hash) (kvcore.Hash, error)
	for name, c := range map[string]struct {
		answers answers
		want    []uint64
		all     bool
	}{
		"no member":                          {answers{same, same}, nil, true},
		"the only member":                    {nil, nil, true},
		"one follower":                       {answers{same, other}, []uint64{3}, true},
		"the leader":                         {answers{other, other}, []uint64{1}, true},
		"two of five":                        {answers{other, same, third, same}, []uint64{2, 4}, true},
		"one of two: undecidable":            {answers{other}, []uint64{0}, true},
		"all of three":                       {answers{other, third}, []uint64{0}, true},
		"one of three, one silent":           {answers{other, silent}, []uint64{0}, false},
		"one of five, one silent":            {answers{other, silent, same, same}, []uint64{2}, false},
		"no member, one silent":              {answers{same, silent}, nil, false},
		"no member, one compacted elsewhere": {answers{same, compactedElsewhere}, nil, false},
	} {
		_, d := newCluster(t, c.answers...)
		for range 2 { // an alarm that is already raised is not raised again
			all, err := d.compare(t.Context(), d.Store.Revision())
			if err != nil || all != c.all {
				t.Errorf("%s: all members were compared: %t, %v", name, all, err)
			}
		}
		if got := alarmsOf(d.Store, pb.AlarmType_CORRUPT); !slices.Equal(got, c.want) {
			t.Errorf("%s: alarms for %v, want %v", name, got, c.want)
		}
	}
}

func TestKnownDifferenceStopsNoOtherMember(t *testing.T) {
	c, d := newCluster(t, other, same)
	expect := func(when string, want ...uint64) {
		t.Helper()
		_, err := d.compare(t.Context(), d.Store.Revision())
		if got := alarmsOf(d.Store, pb.AlarmType_CORRUPT); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: alarms for %v, %v; want %v", when, got, err, want)
		}
	}
	expect("one member differs", 2)
	c.set(3, silent)
	expect("another one restarts", 2)
	c.set(3, third)
	expect("the remaining two differ", 0, 2)
}

func TestWhenMembersAreCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, d := newCluster(t, same, same)
		d.Compacted = time.Minute
		start(t, d.Run)
		expect := func(when string, asked int) {
			t.Helper()
			time.Sleep(10*time.Minute + time.Second)
			synctest.Wait()
			if n := c.questions(); n != asked {
				t.Errorf("%s: %d requests to members, want %d", when, n, asked)
			}
		}
		compact := func(revision int64) { c.mustApply(t, &pb.CompactionRequest{Revision: revision}) }
		expect("before a compaction", 0)
		compact(5)
		expect("after a compaction", 2)
		c.set(3, silent)
		compact(6)
		expect("while a member is silent", 20)
		c.set(3, same)
		expect("once it answers", 2)
		c.lead(2, 2)
		compact(7)
		expect("on a follower", 0)
	})
	synctest.Test(t, func(t *testing.T) {
		c, d := newCluster(t, same, other)
		d.Current = time.Hour
		start(t, d.Run)
		time.Sleep(3*time.Hour + time.Second)
		synctest.Wait()
		if got, n := alarmsOf(d.Store, pb.AlarmType_CORRUPT), c.questions(); n != 6 || !slices.Equal(got, []uint64{3}) {
			t.Errorf("%d requests to members, alarms for %v; want 6, member 3", n, got)
		}
	})
}
