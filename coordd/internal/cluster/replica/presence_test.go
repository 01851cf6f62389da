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

// oneNeighbor is the network of a machine that knows no leader. One other machine answers.
type oneNeighbor struct {
	identity.Network
	Links
	machine *coordpb.Machine
}

func (n oneNeighbor) Members(_ context.Context, urls []string, _ *coordpb.MembersRequest) ([]*coordpb.MembersResponse, error) {
	return slices.Repeat([]*coordpb.MembersResponse{{ClusterId: n.machine.GetClusterId(), Machine: n.machine}}, len(urls)), nil
}

func (oneNeighbor) HasLeader() bool                        { return false }
func (oneNeighbor) AskIfRemoved(context.Context, []string) {}

// TestAdviceWithoutACopy: a first copy that takes long is no reason to empty the data directories.
func TestAdviceWithoutACopy(t *testing.T) {
	const cluster, url = 7, "http://127.0.0.1:1"
	store := must.Get(kvcore.Open(backend.NewMemory(), kvcore.Defaults()))
	defer store.Close()
	var log strings.Builder
	neighbor := oneNeighbor{machine: &coordpb.Machine{Process: 1, ClusterId: cluster, Id: 2}}
	data := &storage.Storage{Store: store, Config: storage.Config{FS: disk.NewMemory()}}
	data.ClusterID, data.Join, data.Observe = cluster, []string{url}, []string{url}
	data.Network, data.Logger = neighbor, slog.New(slog.NewTextHandler(&log, nil))
	p := NewPresence(data, neighbor, func(err error) { t.Error(err) })
	for want, hasLeader := range []bool{true, false} {
		neighbor.machine.HasLeader = hasLeader
		for range 10 {
			p.Announce(t.Context())
		}
		if got := strings.Count(log.String(), noCopy); got != want {
			t.Errorf("the cluster has a leader: %t; %d warnings, want %d:\n%s", hasLeader, got, want, &log)
		}
	}
}
