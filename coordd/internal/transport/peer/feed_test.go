package peer_test

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// historyOf returns a store that has written values since its beginning at entry 1.
func historyOf(t *testing.T, values ...string) *kvcore.Store {
	t.Helper()
	s, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	if err := s.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}}, []*coordpb.Member{{Id: 1}}); err != nil {
		t.Fatal(err)
	}
	for i, v := range values {
		s.Apply(uint64(i+2), 1, []proto.Message{&pb.PutRequest{Key: []byte("k"), Value: []byte(v)}})
	}
	return s
}

// A copy of another history must never be continued, and one of the same history must never be refused: the observer
// would delete it.
func TestFeedAfter(t *testing.T) {
	source := historyOf(t, "a", "b", "c")
	for name, c := range map[string]struct {
		at   kvcore.Link
		want uint64
		err  error
	}{
		"a part of the source's history": {at: historyOf(t, "a", "b").LastLink(), want: 3},
		"all of it":                      {at: source.LastLink(), want: 4},
		"no copy":                        {at: kvcore.Link{}, want: 0},
		"another value":                  {at: historyOf(t, "a", "x").LastLink(), err: peer.ErrOtherHistory},
		"more than the cluster has":      {at: historyOf(t, "a", "b", "c", "d").LastLink(), err: peer.ErrOtherHistory},
	} {
		if got, err := peer.FeedAfter(source, c.at); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: entry %d, %v; want %d, %v", name, got, err, c.want, c.err)
		}
	}
}
