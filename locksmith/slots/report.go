package slots

import (
	"cmp"
	"context"
	"net/url"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

// This file writes and reads the status of an agent, which is stored under the agent's lease. The transaction that writes it also
// updates the machine's entry in the list (machine.go) and its presence key, an index by which grants avoid reading the whole list
// (presence.go). If the machine has rebooted or recovered without a slot, the transaction begins the soak too.

// StatusPrefix returns the prefix of the keys that have the statuses of a group's agents, given the prefix of the slots.
func StatusPrefix(prefix, group string) string { return groupOf(nil, prefix, group).keysOf(agents) }

func (g *Group) agentKey(id string) string { return g.keysOf(agents) + url.QueryEscape(id) }

// cloneKey returns the key for the status of a machine whose id another machine already uses: see [Group.Report].
func (g *Group) cloneKey(id, hostname string) string {
	return g.agentKey(id) + "/" + url.QueryEscape(hostname)
}

// Report publishes the status of the machine until the lease ends, and brings its entry in the list of machines up to date.
// It writes only what has changed. It returns rpctypes.ErrLeaseNotFound if the lease has ended.
//
// Cloned machines can share a machine id. Report tells them apart by host name: the
// second machine gets a separate key below the key of the first.
func (g *Group) Report(ctx context.Context, lease clientv3.LeaseID, s Status) error {
	if err := checkName("machine id", s.ID); err != nil {
		return err
	}
	s.Group, s.Protocol = g.group, ProtocolRejoins
	s.CountsUnhealthy, s.CountsByDefault = true, true // these tell readers that the agent is not outdated

	t := g.begin(ctx, "report status of "+s.ID)
	err := t.change(func() ([]clientv3.Op, error) {
		status, lasting, err := g.reports(t, lease, s)
		return append(lasting, status...), err
	})
	if !coordv1.LacksSpace(err) {
		return err
	}

	// The status alone may fit. The entry follows when there is space.
	return t.change(func() ([]clientv3.Op, error) {
		status, _, err := g.reports(t, lease, s)
		return status, err
	})
}

// reports returns two sets of writes. status stores the status itself. lasting has those that follow from it, and that a full store
// may have to do without: the entry, the presence key and the beginning of a soak.
func (g *Group) reports(t *operation, lease clientv3.LeaseID, s Status) (status, lasting []clientv3.Op, err error) {
	m := Machine{}.after(&s)
	k, err := g.readMachine(t, &m) // the machine's stored statuses, slot and entry
	if err != nil {
		return nil, nil, err
	}

	// An agent may not know yet whether its machine wants a reboot. Then the wish in the entry stays in force, so that later stages
	// keep waiting. That is not needed after a reboot with a slot: the wish is fulfilled, and the slot holds them back.
	hasRebooted, holds := k.entry.rebootedBy(&s), k.holds(&m)
	isUnknown, isDone := s.Undecided && s.Wanted == "", hasRebooted && holds
	if isUnknown && !isDone && !s.Unhealthy {
		s.Wanted = k.entry.Wanted
		if !hasRebooted {
			s.WantedSince = k.entry.WantedSince
		}
	}
	s.Forgotten = k.entry.after(&s).Forgotten // a machine that an operator has forgotten stays so until it recovers

	var soak []clientv3.Op
	switch now := time.Now().UTC(); {
	case k.entry.recoveredBy(&s):
		soak, err = g.beginSoak(t, s.Stage, now)
	case hasRebooted && !holds: // by hand, or after a crash
		soak, err = g.beginSoak(t, s.Stage, cmp.Or(s.Since, now))
	}
	if err != nil {
		return nil, nil, err
	}

	// The presence key asserts that the machine has an entry, so it is in the same set of writes as the entry.
	status, lasting = g.putStatus(&k, lease, &s), append(g.listAlive(&k, &s, time.Now()), soak...)
	if len(status)+len(lasting) > 0 {
		lasting = append(lasting, g.putPresence(&s, lease))
	}
	return status, lasting, nil
}

// beginSoak returns the write that records the return of a machine without a slot. It returns none if the group has no soak time.
func (g *Group) beginSoak(t *operation, stage int, at time.Time) ([]clientv3.Op, error) {
	terms, err := t.readTermsIfIntact()
	if err != nil || terms.Policy.SoakSeconds == 0 {
		return nil, err
	}
	return []clientv3.Op{putJSON(g.standingKey(), terms.Standing.returnLate(stage, at))}, nil
}

// putStatus returns the writes of a status: none if the store has it under this lease.
func (g *Group) putStatus(k *machineKeys, lease clientv3.LeaseID, s *Status) (ops []clientv3.Op) {
	// k.first is the status under the machine's id, and k.second the one under its cloneKey. A machine uses the second key while
	// another host has the first, and moves back when the first is free again.
	key, stored := g.agentKey(s.ID), k.first
	isTaken := false
	if k.first != nil && k.first.Lease != int64(lease) {
		other, err := DecodeStatus(k.first)
		isTaken = err == nil && other.Hostname != s.Hostname
	}
	if isTaken {
		key, stored = g.cloneKey(s.ID, s.Hostname), k.second
	} else if k.second != nil {
		ops = append(g.deletePresence(s, k.second), clientv3.OpDelete(string(k.second.Key)))
	}

	if value := encodeJSON(s); stored.GetLease() != int64(lease) || string(stored.GetValue()) != value {
		ops = append(append(ops, g.deletePresence(s, stored)...), clientv3.OpPut(key, value, clientv3.WithLease(lease)))
	}
	return ops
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
