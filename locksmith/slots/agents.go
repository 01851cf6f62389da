package slots

import (
	"context"
	"net/url"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Status is what a machine's agent reports. Its key has the agent's lease: a machine
// without a status is absent.
type Status struct {
	ID       string    `json:"id"`
	Group    string    `json:"group"` // set by Report
	Hostname string    `json:"hostname,omitempty"`
	Zone     string    `json:"zone,omitempty"`
	Stage    int       `json:"stage,omitempty"`
	Priority int       `json:"priority,omitempty"`
	Member   string    `json:"member,omitempty"`
	BootID   string    `json:"boot_id,omitempty"`
	State    string    `json:"state"`             // of the agent's state machine
	Since    time.Time `json:"since"`             // when the state was entered
	Wanted   string    `json:"wanted,omitempty"`  // why a reboot is requested, "" if none is
	Blocked  []string  `json:"blocked,omitempty"` // what keeps the machine from rebooting now
	Opens    time.Time `json:"opens,omitzero"`    // when its next window opens, zero when one is open or none is needed
	Notes    []string  `json:"notes,omitempty"`   // what an operator should know, also while no reboot is requested
	Version  string    `json:"version,omitempty"` // of the agent
}

// Record returns the machine as the rules see it.
func (s *Status) Record() Record {
	return Record{ID: s.ID, Group: s.Group, Hostname: s.Hostname, Zone: s.Zone, Stage: s.Stage, Priority: s.Priority, Member: s.Member}
}

// DecodeStatus reads the status that an agent reported.
func DecodeStatus(kv *mvccpb.KeyValue) (s Status, err error) {
	err = decodeJSON(kv, &s)
	return s, err
}

func (g *Group) agentKey(id string) string {
	return g.prefix + agents + url.QueryEscape(g.group) + "/" + url.QueryEscape(id)
}

// Report publishes the status of the machine until the lease ends. It returns
// rpctypes.ErrLeaseNotFound if the lease has ended.
//
// Cloned machines can share a machine id. Report tells them apart by host name: the
// second machine gets a separate key below the key of the first.
func (g *Group) Report(ctx context.Context, lease clientv3.LeaseID, s Status) error {
	if err := checkName("machine id", s.ID); err != nil {
		return err
	}
	s.Group = g.group
	first := g.agentKey(s.ID)
	second := first + "/" + url.QueryEscape(s.Hostname)
	t := g.begin(ctx, "report status of "+s.ID)
	return t.change(func() ([]clientv3.Op, error) {
		there, err := t.get(first)
		if there != nil && there.Lease != int64(lease) {
			if r, err := DecodeStatus(there); err == nil && r.Hostname != s.Hostname {
				return []clientv3.Op{putJSON(second, s, clientv3.WithLease(lease))}, nil
			}
		}
		return []clientv3.Op{clientv3.OpDelete(second), putJSON(first, s, clientv3.WithLease(lease))}, err
	})
}

// StatusOf reads the status of a machine, linearizably. alive is false without one.
func (g *Group) StatusOf(ctx context.Context, id string) (s Status, alive bool, err error) {
	if err := checkName("machine id", id); err != nil {
		return Status{}, false, err
	}
	kv, err := g.begin(ctx, "read status of "+id).get(g.agentKey(id))
	if kv == nil {
		return s, false, err
	}
	s, err = DecodeStatus(kv)
	return s, true, err
}
