package maintenance

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore"
)

// RebootSlots finds the machines that hold a reboot slot. The zero value finds none.
type RebootSlots struct {
	Keys, KeysEnd string // range of the keys of all slots
	Holder        func(slot *mvccpb.KeyValue) RebootHolder
}

// RebootHolder is a machine with a reboot slot, as far as the slot tells.
type RebootHolder struct {
	Machine string
	// Runs reports whether the machine runs the member or observer with a name, or with a hexadecimal ID.
	Runs func(server string) bool
	// IsMember says that the machine is known to run a member.
	IsMember bool
	// Vague says that the machine may run a member even if Runs is false for all.
	Vague bool
}

func (r RebootSlots) read(ctx context.Context, store *kvcore.Store) (all []RebootHolder, err error) {
	if r.Holder == nil {
		return nil, nil
	}
	slots, err := store.Range(ctx, &pb.RangeRequest{Key: []byte(r.Keys), RangeEnd: []byte(r.KeysEnd)})
	if err != nil {
		return nil, fmt.Errorf("maintenance: read the reboot slots: %w", err)
	}
	for _, slot := range slots.GetKvs() {
		all = append(all, r.Holder(slot))
	}
	return all, nil
}
