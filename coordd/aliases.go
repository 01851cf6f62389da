package coordd

import (
	"github.com/coordd/coordd/coordd/internal/api/keysv2"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
)

// EtcdVersion is the etcd release whose API the server implements.
const EtcdVersion = rpc.Version

// RebootLock connects the reboot lock of the v2 API to reboot slots; see [Config.OpenRebootLock].
type RebootLock = keysv2.RebootLock

// RebootSlots tells the leader which machines hold a reboot slot; see [Config.RebootSlots].
type RebootSlots = maintenance.RebootSlots

// RebootHolder is a machine that holds a reboot slot.
type RebootHolder = maintenance.RebootHolder
