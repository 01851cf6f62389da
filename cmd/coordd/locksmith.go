package main

import (
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/locksmith/slots"
)

// openRebootLock connects the reboot lock of the v2 API to the slots of locksmith.
func openRebootLock(client *clientv3.Client) coordd.RebootLock {
	lock := slots.Semaphores{Client: client}
	return coordd.RebootLock{Read: lock.Read, Swap: lock.Swap, Groups: lock.Groups, Keys: slots.SemaphoreKeys}
}

// rebootSlots finds the machines that hold a slot of locksmith.
func rebootSlots() coordd.RebootSlots {
	return coordd.RebootSlots{
		Keys: slots.DefaultHolders, KeysEnd: clientv3.GetPrefixRangeEnd(slots.DefaultHolders),
		Holder: func(slot *mvccpb.KeyValue) coordd.RebootHolder {
			r, err := slots.DecodeHolder(slot)
			if err != nil {
				r.ID = string(slot.Key)
			}
			// FleetLock, the v2 API and 'locksmithctl lock' know only the id.
			return coordd.RebootHolder{Machine: r.Name(), Runs: r.Runs, IsMember: r.Member != "", Vague: r.Member == "" && r.Hostname == ""}
		},
	}
}

// openFleetLock returns the FleetLock handler of a member, and its metrics.
func openFleetLock(f coordd.FleetLock, client *clientv3.Client, log *slog.Logger) (http.Handler, []prometheus.Collector, error) {
	h, err := fleetlock.New(fleetlock.Config{Client: client, Groups: f.Groups, TokenFile: f.TokenFile, Logger: log})
	if err != nil {
		return nil, nil, err
	}
	return h, h.Collectors(), nil
}
