package replica

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// oneNeighbor is the network of a machine to which one other machine answers.
type oneNeighbor struct {
	identity.Network
	Links
	machine   *coordpb.Machine // the other one
	hasLeader bool             // this one
	isRemoved bool             // this one, as the other one says
}

func (n oneNeighbor) Members(_ context.Context, urls []string, _ *coordpb.MembersRequest) ([]*coordpb.MembersResponse, map[string]string) {
	return slices.Repeat([]*coordpb.MembersResponse{{ClusterId: n.machine.GetClusterId(), Machine: n.machine, Removed: n.isRemoved}}, len(urls)), nil
}

func (n oneNeighbor) HasLeader() bool                      { return n.hasLeader }
func (oneNeighbor) AskIfRemoved(context.Context, []string) {}

// newPresence returns the presence of a machine without data, and its log.
func newPresence(t *testing.T, observes bool) (*Presence, *oneNeighbor, *strings.Builder) {
	const cluster, url = 7, "http://127.0.0.1:1"
	store := must.Get(kvcore.Open(backend.NewMemory(), kvcore.Defaults()))
	t.Cleanup(func() { store.Close() })
	log := new(strings.Builder)
	neighbor := &oneNeighbor{machine: &coordpb.Machine{Process: 1, ClusterId: cluster, Id: 2}}
	data := &storage.Storage{Store: store, Config: storage.Config{FS: disk.NewMemory()}}
	data.ClusterID, data.Join = cluster, []string{url}
	if observes {
		data.Observe = data.Join
	}
	data.Network, data.Logger = neighbor, slog.New(slog.NewTextHandler(log, nil))
	return NewPresence(data, neighbor, func(err error) { t.Error(err) }), neighbor, log
}

// TestAdviceWithoutACopy: a first copy that takes long is no reason to empty the data directories.
func TestAdviceWithoutACopy(t *testing.T) {
	p, neighbor, log := newPresence(t, true)
	for want, hasLeader := range []bool{true, false} {
		neighbor.machine.HasLeader = hasLeader
		for range 10 {
			p.Announce(t.Context())
		}
		if got := strings.Count(log.String(), noCopy); got != want {
			t.Errorf("the cluster has a leader: %t; %d warnings, want %d:\n%s", hasLeader, got, want, log)
		}
	}
}

// TestReplacedMemberFindsNoOtherCluster: a frozen member loses its leader within a round after it thaws. If it keeps
// one although it is removed, there are two clusters.
func TestReplacedMemberFindsNoOtherCluster(t *testing.T) {
	for _, keepsLeader := range []bool{false, true} {
		p, neighbor, log := newPresence(t, false)
		neighbor.machine.HasLeader, neighbor.isRemoved, neighbor.hasLeader = true, true, true
		p.Announce(t.Context())
		neighbor.hasLeader = keepsLeader
		p.Announce(t.Context())
		if found := strings.Contains(log.String(), "another cluster serves"); found != keepsLeader {
			t.Errorf("it keeps its leader: %t, and logs:\n%s", keepsLeader, log)
		}
	}
}
