package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestRefusedVoterStopsAtOnce tells a voter without a leader that it was removed. It must not take part in another election.
func TestRefusedVoterStopsAtOnce(t *testing.T) {
	m := membertest.StartFast(t, &coordpb.Member{Id: 1}, []uint64{2, 3}, nil)
	data := &storage.Storage{Config: storage.Config{Join: []string{"http://10.0.0.2:2380"}}, Store: m.Store, MemberID: 1}
	var failed error
	r := &Replica{Config: Config{Storage: data, ElectionTimeout: time.Hour, Fail: func(err error) { failed = err }}, Node: m.Node}
	r.refused()
	if !errors.Is(failed, storage.ErrNewRole) {
		t.Fatalf("the voter ends with %v, want a new role", failed)
	}
	if err := m.Node.ReadIndex(t.Context()); !errors.Is(err, raftnode.ErrStopped) {
		t.Errorf("Raft still runs: a read returns %v", err)
	}
}
