package peer

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestCompareWithSource: an observer notices a different state as soon as it has applied the entry of a heartbeat.
func TestCompareWithSource(t *testing.T) {
	var stores [2]*kvcore.Store // the source's and the observer's
	for i := range stores {
		s, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		if err := s.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}}, []*coordpb.Member{{Id: 1}}); err != nil {
			t.Fatal(err)
		}
		stores[i] = s
	}
	for index := range uint64(8) {
		stores[0].Apply(index+2, 1, nil)
	}
	f := &upstream{Source: NewSource(SourceConfig{Self: Self{Store: stores[1]}})}
	for i, step := range []struct {
		heartbeat, applied, change uint64
		want                       error
	}{
		{5, 5, 0, nil},
		{7, 6, 0, nil}, // the observer lags
		{8, 7, 0, nil},
		{9, 8, 1, nil}, // another chain, but entry 9 is not applied yet
		{0, 9, 0, ErrOtherHistory},
	} {
		for last, _ := stores[1].Applied(); last < step.applied; last++ {
			stores[1].Apply(last+1, 1, nil)
		}
		r := &coordpb.ObserveResponse{Applied: step.heartbeat}
		if step.heartbeat != 0 {
			link, err := stores[0].LinkAt(step.heartbeat)
			if err != nil {
				t.Fatal(err)
			}
			r.Chain = link.Chain + step.change
		}
		if err := f.compare(r); !errors.Is(err, step.want) {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
	if f.Newest() != 9 {
		t.Errorf("the source is at entry %d, want 9", f.Newest())
	}
}
