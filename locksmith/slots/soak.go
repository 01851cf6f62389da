package slots

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// queuedRestarts has an empty key for each restart of a later stage in the queue of a unit, by the group of its machine. The
// canaries do not know in which queues to look.
const queuedRestarts = "/queued-restarts/"

// followsCanaries reports whether r is a restart that waits for earlier stages of another group than that of its slot.
func (r *Record) followsCanaries() bool { return r.hasStandIn() && r.Stage > 0 }

func (g *Group) queuedRestartKey(want Record) string {
	home := groupOf(g.client, g.prefix, want.Home)
	return fmt.Sprintf("%s%02d/%s/%s", home.keysOf(queuedRestarts), want.Stage, url.QueryEscape(want.ID), url.QueryEscape(g.group))
}

// Soak returns the soak time of the group, and whether a machine of a later stage wants to reboot or waits to restart a unit.
// While one does, the health of this stage matters: see Status.Unhealthy. Soak makes one request, and reads no records.
func (g *Group) Soak(ctx context.Context, stage int) (soak time.Duration, laterStageWaits bool, err error) {
	reads := []clientv3.Op{clientv3.OpGet(g.policyKey())}
	for _, part := range []string{presences, queues, queuedRestarts} {
		after := func(stage int) string {
			return clientv3.GetPrefixRangeEnd(fmt.Sprintf("%s%02d", g.keysOf(part), stage))
		}
		reads = append(reads, clientv3.OpGet(after(stage), clientv3.WithRange(after(MaxStage)+"/"), clientv3.WithCountOnly()))
	}
	t := g.begin(ctx, "read the soak time")
	found, _, err := t.read(reads...)
	if err != nil {
		return 0, false, err
	}
	var policy Policy
	if kv := first(found[0]); kv != nil {
		if err := decodePolicy(kv, &policy, true); err != nil {
			return 0, false, t.wrap(err)
		}
	}
	laterStageWaits = slices.ContainsFunc(found[1:], func(r *pb.RangeResponse) bool { return r.Count > 0 })
	return time.Duration(policy.SoakSeconds) * time.Second, laterStageWaits, nil
}
