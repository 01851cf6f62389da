package coordd_test

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/coordd/keysv2" //nolint:staticcheck // the deprecated path must keep compiling
	"github.com/coordd/coordd/coordd/upkeep" //nolint:staticcheck // the deprecated path must keep compiling
)

// A program for the release 750879d sets these fields in this way.
//
//nolint:staticcheck // the deprecated names must keep compiling
var _ = coordd.Config{
	OpenRebootLock: func(*clientv3.Client) keysv2.RebootLock { return keysv2.RebootLock{Keys: "slots/"} },
	RebootSlots: upkeep.RebootSlots{
		Keys: "slots/", KeysEnd: "slots0",
		Holder: func(slot *mvccpb.KeyValue) upkeep.RebootHolder {
			return upkeep.RebootHolder{Machine: string(slot.Value), Runs: func(string) bool { return false }, Vague: true}
		},
	},
}
